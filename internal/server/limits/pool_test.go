package limits

import (
	"slices"
	"testing"
	"testing/synctest"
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
