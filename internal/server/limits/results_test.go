package limits

import (
	"testing"
	"testing/synctest"

	"github.com/concord-kv/concord/internal/api/gate"
)

// TestResultOfClosedConnection checks that a call of the JSON gateway releases its memory if the
// connection is closed while the call waits for this memory.
func TestResultOfClosedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(Options{})
		l.Results = NewPool(1 << 20)
		c := new(Account)
		l.open.add(c)
		from := gate.Origin{Conn: gate.ConnID(c.id), Interface: gate.Gateway}
		other := l.Results.TryReserve(nil, 1<<20)
		released := make(chan error, 1)
		go func() {
			release, err := l.ReserveResult(t.Context(), from, 50<<10, true)
			if err == nil {
				release()
			}
			released <- err
		}()
		synctest.Wait()
		l.open.remove(c)
		l.Results.releaseConn(c)
		l.Results.Release(other)
		if err := <-released; err != nil {
			t.Fatal(err)
		}
		if used := l.Results.used.Load(); used != 0 {
			t.Errorf("%d bytes are still reserved", used)
		}
	})
}
