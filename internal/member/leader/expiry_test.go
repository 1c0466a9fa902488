package leader_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/member/leader/expiry"
	"github.com/concord-kv/concord/internal/sys/attempts"
	"github.com/concord-kv/concord/kv"
)

// expiryFakeMember implements Leader and Deadlines. Its cluster time starts at 0.
type expiryFakeMember struct {
	began     time.Time
	term      kv.Term
	isLeader  bool
	deadlines []kv.Time
	err       error // result of all proposals

	proposed     []string        // commands that expire something
	expired      []time.Duration // times of these commands, if they succeeded
	timeCommands int             // number of commands that only record the time
	recordedTime kv.Time         // by the last one of them
}

func (m *expiryFakeMember) Leading() (kv.Term, time.Duration, bool) {
	return m.term, time.Since(m.began), m.isLeader
}

func (m *expiryFakeMember) ClusterTime() kv.Time { return kv.Time(time.Since(m.began).Milliseconds()) }

func (m *expiryFakeMember) NextDeadline() kv.Time {
	if len(m.deadlines) == 0 {
		return math.MaxInt64
	}
	return slices.Min(m.deadlines)
}

func (m *expiryFakeMember) Expiry(term kv.Term, now kv.Time, max int) ([]byte, bool) {
	due := 0
	for _, at := range m.deadlines {
		if at <= now {
			due++
		}
	}
	n := min(due, max)
	if n == 0 {
		return nil, false
	}
	return fmt.Appendf(nil, "term %d: expire %d", term, n), due > n
}

func (m *expiryFakeMember) TimeCommand(term kv.Term, since kv.Time) []byte {
	if len(m.deadlines) == 0 || m.recordedTime > since {
		return nil
	}
	return fmt.Appendf(nil, "term %d: time", term)
}

func (m *expiryFakeMember) ProposeAsLeader(_ context.Context, term kv.Term, command []byte) (any, error) {
	if string(command) == fmt.Sprintf("term %d: time", term) {
		m.timeCommands, m.recordedTime = m.timeCommands+1, m.ClusterTime()
		return nil, m.err
	}
	m.proposed = append(m.proposed, string(command))
	if m.err != nil {
		return nil, m.err
	}
	var n int
	if _, err := fmt.Sscanf(string(command), fmt.Sprintf("term %d: expire %%d", term), &n); err != nil {
		return nil, err
	}
	slices.Sort(m.deadlines)
	m.deadlines = m.deadlines[n:]
	m.expired = append(m.expired, time.Since(m.began))
	return nil, nil
}

// run runs a Scheduler for d of virtual time.
func run(t *testing.T, m *expiryFakeMember, d time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), d)
	defer cancel()
	if err := expiry.New(expiry.Config{Leader: m, Deadlines: m}).Run(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("Run: error is %v, want %v", err, context.DeadlineExceeded)
	}
}

func TestExpiryRun(t *testing.T) {
	for name, test := range map[string]struct {
		member   expiryFakeMember
		proposed []string
		expired  []time.Duration
	}{
		"deadlines": {
			expiryFakeMember{term: 3, isLeader: true, deadlines: []kv.Time{1500, 1500, 4321}},
			[]string{"term 3: expire 2", "term 3: expire 1"}, []time.Duration{1500 * time.Millisecond, 4321 * time.Millisecond},
		},
		"deadline before the end of the initial delay": {
			expiryFakeMember{term: 9, isLeader: true, deadlines: []kv.Time{1}},
			[]string{"term 9: expire 1"}, []time.Duration{time.Second},
		},
		"more than one batch": {
			expiryFakeMember{term: 1, isLeader: true, deadlines: make([]kv.Time, 2500)},
			[]string{"term 1: expire 1000", "term 1: expire 1000", "term 1: expire 500"}, []time.Duration{time.Second, time.Second, time.Second},
		},
		"follower": {expiryFakeMember{deadlines: []kv.Time{1}}, nil, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := test.member
				m.began = time.Now()
				run(t, &m, 10*time.Second)
				if !slices.Equal(m.proposed, test.proposed) {
					t.Errorf("proposals are %q, want %q", m.proposed, test.proposed)
				}
				if !slices.Equal(m.expired, test.expired) {
					t.Errorf("expired after %v, want %v", m.expired, test.expired)
				}
			})
		})
	}
}

// The cluster time is recorded every second, but only while there are deadlines.
func TestTimeIsRecorded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &expiryFakeMember{began: time.Now(), term: 1, isLeader: true, deadlines: []kv.Time{30_500}}
		run(t, m, 30*time.Second)
		if m.timeCommands < 28 || m.timeCommands > 30 {
			t.Errorf("the time was recorded %d times in 30s, want 28 to 30", m.timeCommands)
		}
		if age := m.ClusterTime() - m.recordedTime; age > 1100 {
			t.Errorf("the recorded time is %d ms old, want at most 1100 ms", age)
		}
		run(t, m, time.Second)
		if len(m.deadlines) != 0 {
			t.Fatalf("%d deadlines have not expired", len(m.deadlines))
		}
		before := m.timeCommands
		run(t, m, 10*time.Second)
		if n := m.timeCommands - before; n != 0 {
			t.Errorf("the time was recorded %d times without deadlines, want 0", n)
		}
	})
}

// A failed proposal is repeated after Config.Interval.
func TestFailedProposals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &expiryFakeMember{began: time.Now(), term: 1, isLeader: true, deadlines: []kv.Time{1}, err: kv.ErrNotLeader}
		run(t, m, 1950*time.Millisecond)
		if len(m.proposed) != 10 {
			t.Errorf("%d proposals in 950ms, want 10", len(m.proposed))
		}
	})
}

func TestRepeatedFailureIsAWarning(t *testing.T) {
	for duration, want := range map[time.Duration]int{1500 * time.Millisecond: 0, 30 * time.Second: 1, 90 * time.Second: 2} {
		synctest.Test(t, func(t *testing.T) {
			var log strings.Builder
			m := &expiryFakeMember{began: time.Now(), term: 1, isLeader: true, deadlines: []kv.Time{1}, err: kv.ErrRequestTooLarge}
			tracker := attempts.New(slog.New(slog.NewTextHandler(&log, nil)))
			ctx, cancel := context.WithTimeout(attempts.NewContext(t.Context(), tracker), duration)
			defer cancel()
			_ = expiry.New(expiry.Config{Leader: m, Deadlines: m}).Run(ctx) // the error of ctx
			if got := strings.Count(log.String(), "level=WARN"); got != want {
				t.Errorf("%d warnings in %v, want %d", got, duration, want)
			}
		})
	}
}
