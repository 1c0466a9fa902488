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

// scarceLimits has memory for one reservation, and fails the test if a call waits.
type scarceLimits struct {
	NoLimits
	t    *testing.T
	used bool
}

func (l *scarceLimits) ReserveResult(_ context.Context, _ Origin, _ int64, wait bool) (func(), error) {
	if wait {
		l.t.Error("a request waits for memory while it holds a reservation")
	}
	if l.used {
		return nil, kv.ErrOverloaded
	}
	l.used = true
	return func() {}, nil
}

func TestRequestWithMemoryDoesNotWaitForMore(t *testing.T) {
	collecting := &RequestStore{memory: ResultMemory{limits: &scarceLimits{t: t}, ctx: t.Context()}}
	gateway := &ResultMemory{limits: &scarceLimits{t: t}, ctx: t.Context(), from: Origin{Interface: Gateway}}
	if err := errors.Join(collecting.Reserve(1<<20), gateway.Reserve(1<<20)); err != nil {
		t.Fatal(err)
	}
	for _, m := range []*ResultMemory{&collecting.memory, gateway} {
		if _, err := Read(m, func() (any, error) { return nil, m.Reserve(2 << 20) }); !errors.Is(err, kv.ErrOverloaded) {
			t.Errorf("got error %v, want %v", err, kv.ErrOverloaded)
		}
	}
}
