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

// Only 'concord cluster status' shows the versions of the members.
func TestUnsupportedFeatureNamesTheStatusCommand(t *testing.T) {
	err := requireSupport(t.Context(), firstReleaseStore{}, "disabled instances")
	if next := kv.NextStep(err); !errors.Is(err, kv.ErrUnsupported) || !strings.Contains(next, "'concord cluster status'") {
		t.Errorf("got error %v with the next step %q, want ErrUnsupported and 'concord cluster status'", err, next)
	}
}
