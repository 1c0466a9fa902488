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
