package gate

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/concord-kv/concord/kv"
)

type exhaustedLimits struct{ NoLimits }

func (exhaustedLimits) ReserveResult(context.Context, Origin, int64, bool) (func(), error) {
	return nil, kv.ErrOverloaded
}

func TestReserveNamesTheLackOfMemory(t *testing.T) {
	s := RequestStore{memory: ResultMemory{limits: exhaustedLimits{}, ctx: t.Context()}}
	err := s.Reserve(1 << 20)
	if next := kv.NextStep(err); !errors.Is(err, kv.ErrOverloaded) || !strings.Contains(next, "1024 KiB") {
		t.Errorf("error %v with the next step %q", err, next)
	}
}

// scarceLimits has memory only for calls that wait, and fails the test if such a call holds memory.
type scarceLimits struct {
	NoLimits
	t           *testing.T
	held, waits int64
}

func (l *scarceLimits) ReserveResult(_ context.Context, _ Origin, bytes int64, wait bool) (func(), error) {
	if !wait {
		return nil, kv.ErrOverloaded
	}
	if l.held > 0 {
		l.t.Error("a request waits for memory while it holds a reservation")
	}
	l.waits++
	l.held += bytes
	return func() { l.held -= bytes }, nil
}

func TestRequestWithMemoryDoesNotWaitForMore(t *testing.T) {
	const page, total = 100 << 10, 10 << 20
	limits := &scarceLimits{t: t}
	s := &RequestStore{memory: ResultMemory{limits: limits, ctx: t.Context()}}
	err := s.Collect(func() (err error) {
		for size := int64(page); err == nil && size <= total; size += page {
			if _, err = callWithMemory(s, func() (any, error) { return nil, s.reserveResult(page) }); err == nil {
				err = s.Reserve(size)
			}
		}
		return err
	})
	if err != nil || limits.held < total || limits.waits > 8 {
		t.Errorf("got %v with %d bytes after %d waits, want at least %d bytes after at most 8", err, limits.held, limits.waits, total)
	}
	s.Release()

	gateway := &ResultMemory{limits: limits, ctx: t.Context(), from: Origin{Interface: Gateway}}
	for _, size := range []int64{page, total} {
		if _, err := Read(gateway, func() (any, error) { return nil, gateway.Reserve(size) }); err != nil {
			t.Errorf("a result of %d bytes for the gateway: %v", size, err)
		}
	}
}
