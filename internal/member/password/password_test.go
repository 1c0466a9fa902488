package password

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"testing"

	"github.com/concord-kv/concord/kv"
)

// TestPendingLimit checks that a limited number of hashes wait for a slot, and that canceled calls
// free their place.
func TestPendingLimit(t *testing.T) {
	h := newHasher(1)
	h.queue.TryEnter(1) // the only slot is in use
	h.pending.Add(1)
	ctx, cancel := context.WithCancel(t.Context())
	var waiting sync.WaitGroup
	for range maxPending {
		waiting.Go(func() {
			if _, err := h.Check(ctx, "", "x"); !errors.Is(err, context.Canceled) {
				t.Errorf("waiting check: %v, want %v", err, context.Canceled)
			}
		})
	}
	for h.Pending() <= maxPending {
		runtime.Gosched()
	}
	if _, err := h.Check(t.Context(), "", "x"); !errors.Is(err, kv.ErrOverloaded) {
		t.Errorf("check above the limit: %v, want %v", err, kv.ErrOverloaded)
	}
	if _, err := h.Hash(t.Context(), "x"); !errors.Is(err, kv.ErrOverloaded) {
		t.Errorf("hash above the limit: %v, want %v", err, kv.ErrOverloaded)
	}
	cancel()
	waiting.Wait()
	h.queue.Leave(1)
	if _, err := h.Check(t.Context(), "", "x"); err != nil {
		t.Errorf("check after the others were canceled: %v", err)
	}
}

func TestSlotsFollowTheMemoryLimit(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(64))
	for limit, want := range map[int64]int64{0: 32, 64 << 20: 1, 768 << 20: 5, 64 << 30: 32} {
		if got := NewHasher(limit).slots; got != want {
			t.Errorf("limit of %d MiB: %d slots, want %d", limit>>20, got, want)
		}
	}
}

func TestLargeHashTakesSeveralSlots(t *testing.T) {
	h := newHasher(4)
	for memory, want := range map[uint32]int64{0: 3, argonMemory: 3, argonMemory + 1: 2, maxArgonMemory: 0} {
		err := h.withSlots(t.Context(), memory, func() {
			var free int64
			for h.queue.TryEnter(1) {
				free++
			}
			h.queue.Leave(free)
			if free != want {
				t.Errorf("a hash of %d KiB leaves %d slots, want %d", memory, free, want)
			}
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestHashAndCheck(t *testing.T) {
	h := NewHasher(0)
	hash, err := h.Hash(t.Context(), "secret")
	if err != nil {
		t.Fatal(err)
	}
	if err := CheckFormat(hash); err != nil {
		t.Errorf("CheckFormat(%q) = %v", hash, err)
	}
	for _, c := range []struct {
		hash, password string
		want           bool
	}{
		{hash, "secret", true},
		{hash, "Secret", false},
		{hash, "", false},
		{"", "", false},
		{"$argon2id$v=19$m=1,t=1", "secret", false},
	} {
		if got, err := h.Check(t.Context(), c.hash, c.password); got != c.want || err != nil {
			t.Errorf("Check(%q, %q) = %v, %v; want %v", c.hash, c.password, got, err, c.want)
		}
	}
}
