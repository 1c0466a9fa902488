package machine

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"
)

// A client can revoke a lease after the leader has listed it as expired.
func TestExpiryOfRevokedLeaseChangesNothing(t *testing.T) {
	hashAfter := func(expired ...ExpiredLease) uint64 {
		m := newTestMachine(t)
		m.mustApply(EncodeGrant(nil, 7, time.Second))
		m.time += 1000
		m.mustApply(EncodeRevoke(nil, 7))
		m.mustApply(EncodeExpire(nil, 1, expired, nil))
		return m.hash()
	}
	wantEqual(t, "hash", hashAfter(ExpiredLease{ID: 7}), hashAfter())
}

func TestKeysOfALeaseAreReadAtomically(t *testing.T) {
	const keys = 2000
	m := newTestMachine(t)
	m.mustApply(EncodeGrant(nil, 7, time.Hour))
	for i := range keys - 1 {
		m.mustApply(encodeOps(withLease(putOf(fmt.Sprint("k", i)), 7)))
	}
	// One more key moves between the two ends of the list. A reader must see it exactly once.
	move := func(from, to string) { m.mustApply(encodeOps(deleteOf(from, ""), withLease(putOf(to), 7))) }
	move("z", "a")

	reading, done := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		defer done()
		v := m.View()
		defer v.Close()
		for range 150 {
			if l, err := v.TimeToLive(7, true); err != nil || len(l.Keys) != keys {
				t.Errorf("got %d keys and the error %v, want %d keys", len(l.Keys), err, keys)
				return
			}
		}
	})
	for i := 0; i < 50_000 && reading.Err() == nil; i++ {
		move("a", "z")
		move("z", "a")
	}
}
