package limits

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/concord-kv/concord/internal/api/gate"
)

// gRPC can drop the responses of a closed connection without releasing their memory. A result that
// needs the whole pool would then wait forever, and all others behind it.
func TestClosedConnectionGetsNoResultMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(Options{})
		l.Results = NewPool(1 << 20)
		c := &Account{limits: l, forget: func() {}}
		l.open.add(c)
		from := gate.Origin{Conn: gate.ConnID(c.id)}
		stream := l.StreamMemory(from)
		const wholePool = 1 << 20 / resultCopies
		reserve := func(name string, f func() (func(), error)) {
			if _, err := f(); !errors.Is(err, context.Canceled) {
				t.Errorf("%s: got the error %v, want %v", name, err, context.Canceled)
			}
			if used := l.Results.Used(); used != 0 {
				t.Errorf("%s: %d bytes are still reserved", name, used)
				l.Results = NewPool(1 << 20)
			}
		}
		events := func() (func(), error) { return stream.ReserveEvents(t.Context(), wholePool) }
		result := func() (func(), error) { return l.ReserveResult(t.Context(), from, wholePool, true) }

		if _, err := result(); err != nil {
			t.Fatal(err)
		}
		go reserve("waiting call", result)
		synctest.Wait()
		c.Release()
		synctest.Wait()
		reserve("later events", events)
		reserve("later call", result)
	})
}
