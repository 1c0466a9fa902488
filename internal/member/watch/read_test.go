package watch

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/concord-kv/concord/kv"
)

// TestReserve checks that memory is reserved while many events are delivered, and that no event is
// lost or repeated.
func TestReserve(t *testing.T) {
	t.Parallel()
	m := newTestMember(t)
	keys := make([]string, 2*maxReadEvents+1) // the last read has one event
	for i := range keys {
		keys[i] = fmt.Sprint("key", i)
	}
	last := m.put(keys...)
	var reserved atomic.Int64
	r := kv.WatchRequest{Key: []byte("k"), End: []byte("l"), Start: 2}
	r.Reserve = func(_ context.Context, bytes int64) (func(), error) {
		reserved.Add(bytes)
		return func() { reserved.Add(-bytes) }, nil
	}
	next := r.Start
	for b, err := range m.Events(t.Context(), r) {
		if err != nil || len(b.Events) > 0 && b.Revision != next {
			t.Fatalf("got revision %d (%v), want %d", b.Revision, err, next)
		}
		if len(b.Events) == 0 {
			continue
		}
		if got, want := reserved.Load() > maxReadEvents*eventOverhead, next < last; got != want {
			t.Fatalf("revision %d: %d bytes are reserved, want a reservation: %t", next, reserved.Load(), want)
		}
		next++
		if next > last {
			break
		}
	}
	r.Reserve = func(context.Context, int64) (func(), error) { return nil, kv.ErrOverloaded }
	for b, err := range m.Events(t.Context(), r) {
		if len(b.Events) > 0 || err != nil && !errors.Is(err, kv.ErrOverloaded) {
			t.Fatalf("without memory, got %d events and the error %v, want %v", len(b.Events), err, kv.ErrOverloaded)
		}
	}
}
