package clients

import (
	"fmt"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/api/oidc"
	"github.com/concord-kv/concord/internal/layout/trust"
)

func TestRefusedLoginKeepsItsCause(t *testing.T) {
	for want, err := range map[string]error{"the JWT expired": oidc.ErrExpired, "offboarded": trust.ErrOffboarded} {
		if r := explain("", fmt.Errorf("%w: CANARY", err)); !strings.HasSuffix(r.Cause, want) {
			t.Errorf("got %q, want %q", r.Cause, want)
		}
	}
}
