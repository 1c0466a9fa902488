package password

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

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
			if _, err := h.Check(ctx, Login{}, "", "x"); !errors.Is(err, context.Canceled) {
				t.Errorf("waiting check: %v, want %v", err, context.Canceled)
			}
		})
	}
	for h.Pending() <= maxPending {
		runtime.Gosched()
	}
	if _, err := h.Check(t.Context(), Login{}, "", "x"); !errors.Is(err, kv.ErrOverloaded) {
		t.Errorf("check above the limit: %v, want %v", err, kv.ErrOverloaded)
	}
	if _, err := h.Hash(t.Context(), "x"); !errors.Is(err, kv.ErrOverloaded) {
		t.Errorf("hash above the limit: %v, want %v", err, kv.ErrOverloaded)
	}
	cancel()
	waiting.Wait()
	h.queue.Leave(1)
	if _, err := h.Check(t.Context(), Login{}, "", "x"); err != nil {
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
		if got, err := h.Check(t.Context(), Login{}, c.hash, c.password); got != c.want || err != nil {
			t.Errorf("Check(%q, %q) = %v, %v; want %v", c.hash, c.password, got, err, c.want)
		}
	}
}

func TestRepeatedWrongPasswordNeedsNoHash(t *testing.T) {
	h := newHasher(1)
	first := Login{Address: "10.0.0.1", User: "app", AuthRevision: 1}
	if _, err := h.Check(t.Context(), first, "", "old"); err != nil {
		t.Fatal(err)
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel() // so a check that needs a hash fails
	for _, c := range []struct {
		login          Login
		hash, password string
		want           error
	}{
		{first, "", "old", nil},
		{first, "", "other", context.Canceled},
		{first, "changed", "old", context.Canceled},
		{Login{"10.0.0.2", "app", 1}, "", "old", context.Canceled},
		{Login{"10.0.0.1", "web", 1}, "", "old", context.Canceled},
		{Login{"10.0.0.1", "app", 2}, "", "old", context.Canceled},
	} {
		if match, err := h.Check(ended, c.login, c.hash, c.password); match || !errors.Is(err, c.want) {
			t.Errorf("%+v: got %v, %v", c, match, err)
		}
	}
}

func TestWrongLoginsAreBounded(t *testing.T) {
	w := newWrongLogins()
	for f := range fingerprint(2*generationSize + 1) {
		w.add(f)
	}
	if w.contains(generationSize-1) || !w.contains(generationSize) {
		t.Error("want exactly the last two generations")
	}
}

// Clients repeat a login at its deadline. If all of them waited, each hash would start too late.
func TestLoginsFinishUnderOverload(t *testing.T) {
	const hashTime, timeout, duration = 30 * time.Millisecond, 2 * time.Second, time.Minute
	const clients = 3 * timeout / hashTime
	synctest.Test(t, func(t *testing.T) {
		h := newHasher(1)
		ctx, stop := context.WithTimeout(t.Context(), duration)
		defer stop()
		var finished atomic.Int64
		var running sync.WaitGroup
		for range clients {
			time.Sleep(timeout / clients)
			running.Go(func() {
				for ctx.Err() == nil {
					attempt, cancel := context.WithTimeout(ctx, timeout)
					err := h.withSlots(attempt, argonMemory, func() { time.Sleep(hashTime) })
					if err == nil && attempt.Err() == nil {
						finished.Add(1)
					}
					cancel()
					time.Sleep(10 * time.Millisecond) // the round trip
				}
			})
		}
		running.Wait()
		if possible := int64(duration / hashTime); finished.Load() < possible*8/10 {
			t.Errorf("%d of %d possible logins have finished in time", finished.Load(), possible)
		}
	})
}
