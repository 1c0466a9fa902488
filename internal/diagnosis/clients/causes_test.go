package clients

import (
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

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

// A member ends thousands of watches with this error before it stops.
func TestDismissedWatchIsNoFailure(t *testing.T) {
	if !IsNormal("Watch", FromStatus(rpctypes.ErrGRPCStopped)) {
		t.Error("the end of a watch at a planned stop counts as a failed request")
	}
}
