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
	h.slots <- struct{}{} // the only slot is in use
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
	<-h.slots
	if _, err := h.Check(t.Context(), "", "x"); err != nil {
		t.Errorf("check after the others were canceled: %v", err)
	}
}

func TestHashAndCheck(t *testing.T) {
	h := NewHasher()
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
