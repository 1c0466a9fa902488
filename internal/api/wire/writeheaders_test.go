package wire

import (
	"context"
	"fmt"
	"io"
	"testing"

	"github.com/concord-kv/concord/kv"
)

// Members of different versions must compute the same ID, or a repeated request runs twice.
func TestHTTPClientIDNeverChanges(t *testing.T) {
	if got, want := fmt.Sprintf("%x", HTTPClientID("alice", "client")), "ff687474700f39a4388e836e01c51509"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func FuzzFence(f *testing.F) {
	f.Add("7:a%2Fb:%ff +")
	f.Fuzz(func(t *testing.T, text string) {
		if key, token, ok := ParseFence(text); ok && (key == "" || token < 1) {
			t.Errorf("%q: accepted the key %q with the token %d", text, key, token)
		}
		if key, token, ok := ParseFence(Fence(text, 7)); ok != (text != "") || key != text || token != 7 {
			t.Errorf("%q: got %q, %d and %t", text, key, token, ok)
		}
	})
}

func TestOutcome(t *testing.T) {
	for want, errs := range map[string][]error{
		OutcomeNone: {kv.ErrNoLeader, kv.ErrClosed, kv.ErrOverloaded, ErrConditionFailed, WithOutcome(kv.ErrTimeout, OutcomeNone)},
		OutcomeUnknown: {
			kv.ErrTimeout, kv.ErrLeaderChanged, kv.ErrRequestTooOld, context.DeadlineExceeded, context.Canceled, io.EOF,
			WithOutcome(kv.ErrNoLeader, OutcomeUnknown),
		},
	} {
		for _, err := range errs {
			if e, _ := ErrorOf(kv.WithNextStep(err, "wait")); e.Outcome != want {
				t.Errorf("%v: got %s, want %s", err, e.Outcome, want)
			}
		}
	}
}
