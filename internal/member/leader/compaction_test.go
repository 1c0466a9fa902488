package leader_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/concord-kv/concord/internal/member/leader/compaction"
	"github.com/concord-kv/concord/kv"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fakeMember implements Leader and History. It writes one revision of 10 bytes per
// second. It executes compactions.
type fakeMember struct {
	now        time.Duration // cluster time
	isFollower bool
	age        time.Duration
	bytes      int64
	watched    kv.Revision
	err        error // result of all proposals
	proposals  int
	compacted  []kv.Revision
}

const fakeTerm = 5

func (m *fakeMember) Leading() (kv.Term, time.Duration, bool) { return fakeTerm, 0, !m.isFollower }
func (m *fakeMember) ClusterTime() kv.Time                    { return kv.Time(m.now.Milliseconds()) }
func (m *fakeMember) Retention() (time.Duration, int64)       { return m.age, m.bytes }
func (m *fakeMember) RevisionAt(t kv.Time) kv.Revision        { return kv.Revision(max(0, t/1000)) }
func (m *fakeMember) RevisionWithin(bytes int64) kv.Revision {
	return max(0, kv.Revision(m.now/time.Second)-kv.Revision(bytes/10))
}

func (m *fakeMember) CompactRevision() kv.Revision {
	if len(m.compacted) == 0 {
		return 0
	}
	return m.compacted[len(m.compacted)-1]
}

func (m *fakeMember) ProposeAsLeader(_ context.Context, term kv.Term, command []byte) (any, error) {
	m.proposals++
	if term != fakeTerm {
		return nil, fmt.Errorf("proposal in term %d, want %d", term, fakeTerm)
	}
	if m.err == nil {
		m.compacted = append(m.compacted, kv.Revision(binary.BigEndian.Uint64(command)))
	}
	return nil, m.err
}

func encode(dst []byte, rev kv.Revision) []byte {
	return binary.BigEndian.AppendUint64(dst, uint64(rev))
}

func newScheduler(m *fakeMember) *compaction.Scheduler {
	return compaction.New(compaction.Config{Leader: m, History: m, Encode: encode, OldestWatched: func() kv.Revision { return m.watched }})
}

func TestCompactionStep(t *testing.T) {
	const noLimit = 1 << 30
	for name, test := range map[string]struct {
		member fakeMember
		want   kv.Revision
	}{
		"history younger than the age limit":    {fakeMember{now: 10 * time.Second, age: 10 * time.Second, bytes: noLimit}, 0},
		"history older than the age limit":      {fakeMember{now: 13 * time.Second, age: 10 * time.Second, bytes: noLimit}, 3},
		"already compacted":                     {fakeMember{now: 13 * time.Second, age: 10 * time.Second, bytes: noLimit, compacted: []kv.Revision{3}}, 0},
		"age limit with a watcher":              {fakeMember{now: 24 * time.Second, age: 10 * time.Second, bytes: noLimit, watched: 4}, 4},
		"size limit with a watcher":             {fakeMember{now: 30 * time.Second, age: 10 * time.Second, bytes: 200, watched: 4}, 10},
		"size limit lower than the age limit":   {fakeMember{now: 30 * time.Second, age: 10 * time.Second, bytes: 50}, 25},
		"follower with history above the limit": {fakeMember{now: 30 * time.Second, isFollower: true}, 0},
	} {
		if _, got := newScheduler(&test.member).Step(); got != test.want {
			t.Errorf("%s: compact at revision %d, want %d", name, got, test.want)
		}
	}
}

func TestCompactionRun(t *testing.T) {
	for name, test := range map[string]struct {
		err       error
		proposals int // within 3.5s
		compacted []kv.Revision
	}{
		"proposal succeeds": {nil, 1, []kv.Revision{20}},
		"proposals fail":    {kv.ErrNotLeader, 3, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := &fakeMember{now: 30 * time.Second, age: 10 * time.Second, bytes: 1 << 30, err: test.err}
				ctx, cancel := context.WithTimeout(t.Context(), 3500*time.Millisecond)
				defer cancel()
				if err := newScheduler(m).Run(ctx); !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("Run: error is %v, want %v", err, context.DeadlineExceeded)
				}
				if m.proposals != test.proposals {
					t.Errorf("%d proposals, want %d", m.proposals, test.proposals)
				}
				if !slices.Equal(m.compacted, test.compacted) {
					t.Errorf("compacted at the revisions %v, want %v", m.compacted, test.compacted)
				}
			})
		})
	}
}
