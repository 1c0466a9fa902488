package service

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/concord-kv/concord/kv"
)

type firstReleaseStore struct{ kv.KV }

func (firstReleaseStore) MemberLevel(context.Context) (uint32, error) { return 1, nil }

func TestUnsupportedFeatureNamesTheNextStep(t *testing.T) {
	err := requireSupport(t.Context(), firstReleaseStore{}, "disabled instances")
	if next := kv.NextStep(err); !errors.Is(err, kv.ErrUnsupported) || !strings.Contains(next, "upgrade all members") {
		t.Errorf("got error %v with the next step %q, want ErrUnsupported and an upgrade", err, next)
	}
}
