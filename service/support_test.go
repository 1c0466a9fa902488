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

// newCluster has members that have not published their levels yet.
type newCluster struct {
	firstReleaseStore
	level uint32
}

func (c newCluster) Level(context.Context) (kv.ClusterLevel, error) {
	return kv.ClusterLevel{Current: c.level}, nil
}

func TestLevelOfANewClusterProvesSupport(t *testing.T) {
	for level, want := range map[uint32]error{1: kv.ErrUnsupported, extendedLevel: nil} {
		if err := requireSupport(t.Context(), newCluster{level: level}, "tags"); !errors.Is(err, want) {
			t.Errorf("level %d: got %v, want %v", level, err, want)
		}
	}
}
