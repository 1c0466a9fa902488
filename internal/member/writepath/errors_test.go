package writepath

import (
	"errors"
	"fmt"
	"testing"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/kv"
)

// The cause of a context can be an error that promises that nothing was done.
func TestInterruptedWriteHasUnknownOutcome(t *testing.T) {
	for _, cause := range []error{kv.ErrClosed, kv.ErrNoLeader} {
		err := MapError(fmt.Errorf("%w: %w", replica.ErrTimeout, cause))
		if !errors.Is(err, kv.ErrTimeout) || errors.Is(err, cause) {
			t.Errorf("got %v, want only %v", err, kv.ErrTimeout)
		}
	}
}
