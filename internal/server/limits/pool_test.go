package limits

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/kv"
)

// TestAddressesTakeTurns checks that the calls of one address do not delay another address for
// long.
func TestAddressesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(1)
		r := p.TryReserve(nil, 1)
		admitted := make(chan *Reservation)
		addresses := []uint64{1, 1, 1, 1, 2}
		for _, address := range addresses {
			go func() {
				r, _ := p.Reserve(t.Context(), &Account{address: address}, 1) // the context does not end before
				admitted <- r
			}()
			synctest.Wait()
		}
		var got []uint64
		for range addresses {
			p.Release(r)
			r = <-admitted
			got = append(got, r.conn.address)
		}
		if want := []uint64{1, 2, 1, 1, 1}; !slices.Equal(got, want) || len(p.turns) > 0 {
			t.Errorf("the addresses received memory in the order %v, and %d queues remain; want %v and 0", got, len(p.turns), want)
		}
	})
}

func TestCallWithADeadlineKeepsItsPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(1)
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		for range 10 {
			go func() {
				for r, err := p.Reserve(ctx, nil, 1); err == nil; r, err = p.Reserve(ctx, nil, 1) {
					select {
					case <-time.After(time.Second):
					case <-ctx.Done():
					}
					p.Release(r)
				}
			}()
		}
		synctest.Wait()
		short, cancel := context.WithTimeout(ctx, 11*time.Second)
		defer cancel()
		if _, err := p.Reserve(short, nil, 1); err != nil {
			t.Errorf("a call behind 10 s of work failed: %v", err)
		}
	})
}

func TestLargeRequestThatWouldMissItsDeadlineIsRefused(t *testing.T) {
	for _, address := range []uint64{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			l := New(Options{Clients: Config{InFlightBytes: 1 << 20}})
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			l.Requests.TryReserve(nil, l.Requests.Size())
			for range 2 {
				go func() { _, _ = l.reserveRequest(ctx, &Account{address: 1}, 1, nil) }()
			}
			time.Sleep(5 * time.Second)
			short, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			if _, err := l.reserveRequest(short, &Account{address: address}, 1, l.incomplete.newRequest(nil)); !errors.Is(err, kv.ErrOverloaded) {
				t.Errorf("address %d: got %v, want a refusal", address, err)
			}
		})
	}
}
