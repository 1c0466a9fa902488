package coord

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// holders checks that the holders of a lock are compatible at any time.
type holders struct {
	t    *testing.T
	seed uint64

	mu    sync.Mutex
	slots map[*Lock]int // by holder: the number of slots, 0 for shared locks
	last  kv.Revision   // highest token of an exclusive holder
	total int
}

// enter records a holder and forgets the holders whose context has ended.
func (h *holders) enter(l *Lock, slots int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if l.Context().Err() != nil {
		return
	}
	h.total++
	h.slots[l] = slots
	maps.DeleteFunc(h.slots, func(other *Lock, _ int) bool { return other.Context().Err() != nil })
	for other, limit := range h.slots {
		// The limit of a client applies to the clients that were before it in the queue, and to itself.
		before := 0
		for o := range h.slots {
			if o.Token() < other.Token() {
				before++
			}
		}
		if limit > 0 && before >= limit {
			h.t.Errorf("seed %d: lock %s with %d slots has %d other holders", h.seed, other.Key(), limit, before)
		}
	}
	if slots == 1 {
		if l.Token() <= h.last {
			h.t.Errorf("seed %d: token %d follows %d", h.seed, l.Token(), h.last)
		}
		h.last = l.Token()
	}
}

// TestNeverTwoHolders runs clients that lock, wait, fail and end at random, while members are
// partitioned and killed. COORD_SEEDS sets the number of runs.
func TestNeverTwoHolders(t *testing.T) {
	need.Long(t)
	runs, err := strconv.Atoi(os.Getenv("COORD_SEEDS"))
	if err != nil {
		runs = 3
	}
	for range runs {
		seed := rand.Uint64()
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			onCluster(t, 3, func(t *testing.T, c *concordtest.Cluster) { neverTwoHolders(t, c, seed) })
		})
	}
}

func neverTwoHolders(t *testing.T, c *concordtest.Cluster, seed uint64) {
	const clients = 8
	h := &holders{t: t, seed: seed, slots: map[*Lock]int{}}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var group sync.WaitGroup
	for i := range clients {
		r := rand.New(rand.NewPCG(seed, uint64(i)))
		group.Go(func() {
			for ctx.Err() == nil {
				h.client(ctx, c.Node(i%3), r)
			}
		})
	}
	r := rand.New(rand.NewPCG(seed, clients))
	for ctx.Err() == nil {
		retry.Sleep(ctx, time.Duration(r.IntN(8))*time.Second)
		switch i := r.IntN(3); r.IntN(3) {
		case 0:
			c.Partition([]int{i})
			retry.Sleep(ctx, time.Duration(r.IntN(16))*time.Second)
			c.Heal()
		case 1:
			c.Kill(i)
			retry.Sleep(ctx, time.Duration(r.IntN(4))*time.Second)
			c.Restart(i)
		}
		c.WaitReady()
	}
	group.Wait()
	if h.total < clients {
		t.Errorf("seed %d: only %d locks were acquired", seed, h.total)
	}
}

// client acquires a lock with a random mode, holds it for a random time, and releases it.
func (h *holders) client(ctx context.Context, s *concord.Node, r *rand.Rand) {
	slots := []int{1, 1, 0, 2, 3}[r.IntN(5)]
	opts := []Option{TTL(5 * time.Second), Slots(max(1, slots))}
	if slots == 0 {
		opts = append(opts, Shared())
	}
	if r.IntN(4) == 0 {
		opts = append(opts, Try())
	}
	wait, cancel := context.WithTimeout(ctx, time.Duration(r.IntN(20_000))*time.Millisecond)
	defer cancel()
	l, err := Acquire(wait, s, "l", opts...)
	if err != nil {
		if wait.Err() == nil && !errors.Is(err, ErrHeld) && !errors.Is(err, ErrLost) && !retry.Temporary(err) && !errors.Is(err, kv.ErrClosed) {
			h.t.Errorf("seed %d: acquire: %v", h.seed, err)
		}
		retry.Sleep(ctx, 100*time.Millisecond)
		return
	}
	h.enter(l, slots)
	retry.Sleep(l.Context(), time.Duration(r.IntN(r.IntN(20_000)+1))*time.Millisecond)
	_ = l.Release(ctx) // fails if the member is partitioned
}
