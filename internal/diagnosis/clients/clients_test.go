package clients

import (
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/kv"
)

// A correct program reads its new token from the file only after the first refusal.
func TestOneRefusalOfAnExpiredTokenIsNoFinding(t *testing.T) {
	for refusals, want := range map[int]int{1: 0, 50: 1} {
		o := New(nil, Limits{})
		for range refusals {
			o.Refused(Caller{}, "token:web", &diagnosis.Refusal{Kind: kinds.TokenExpired})
		}
		if found := o.Findings(); len(found) != want {
			t.Errorf("after %d refusals: got %v, want %d findings", refusals, found, want)
		}
	}
}

func TestDeniedHealthCheckOfEtcdctlIsNoWarning(t *testing.T) {
	for key, want := range map[string]string{"health": kinds.StrayRequests, "healthy": kinds.Refusals} {
		detail := DescribeDenial(diagnosis.Actor{Key: []byte(key)}, "read")
		if _, r := New(nil, Limits{}).Explain(&Failure{Err: kv.ErrPermissionDenied, Detail: detail}); r.Kind != want {
			t.Errorf("for the key %s: got the kind %s, want %s", key, r.Kind, want)
		}
	}
}

func TestOnlyALoginTokenDependsOnTheSettingAuthToken(t *testing.T) {
	for token, want := range map[string]bool{kv.TokenPrefix + "revoked": false, "unknown": false, "abcdefgh.12": true} {
		_, r := New(nil, Limits{}).Explain(&Failure{Err: kv.ErrInvalidAuthToken, Token: token})
		if strings.Contains(r.Next, "auth-token") != want {
			t.Errorf("for the token %s: got %q", token, r.Next)
		}
	}
}
