package conn

import (
	"errors"
	"strings"
	"testing"
)

func TestAdviceNamesTheIntermediateCertificate(t *testing.T) {
	if _, next := explainHandshake(errors.New("tls: bad record MAC")); !strings.Contains(next, "intermediate certificate") {
		t.Errorf("got %q", next)
	}
}
