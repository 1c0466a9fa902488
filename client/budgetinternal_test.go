package client

import (
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/virtual"
)

// In an overload, all calls of all clients wait for tokens.
func TestWaitForTokenIsPunctualWithFewWakeups(t *testing.T) {
	for tokens, want := range map[time.Duration]time.Duration{budgetTokens: 5 * time.Second, commonTokens: 20 * time.Second} {
		virtual.Run(t, func(t *testing.T) {
			b := newBudget(time.Second)
			for b.takeForRenewal() {
			}
			began, wakeups := time.Now(), 0
			for ; !b.takeOf(tokens); wakeups++ {
				time.Sleep(b.pauseFor(tokens))
			}
			waited := time.Since(began)
			if waited < want || waited > want+b.retryPause() || wakeups > int(want.Seconds()) {
				t.Errorf("got a token after %v and %d wake-ups, want it after %v", waited, wakeups, want)
			}
		})
	}
}
