package locksapi

import (
	"testing"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// A full queue can refuse the read that follows the put of the lock's key.
func TestRefusedStepHasAnUnknownOutcome(t *testing.T) {
	if e, _ := wire.ErrorOf(new(request).explain(kv.ErrOverloaded)); e.Outcome != wire.OutcomeUnknown {
		t.Errorf("got the outcome %q, want %q", e.Outcome, wire.OutcomeUnknown)
	}
}
