package cmdutil

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
)

// delayedReads answers each read after the time that delay returns for the time of its start.
type delayedReads struct {
	kv.KV
	created time.Time
	delay   func(start time.Duration) time.Duration
}

func (s delayedReads) Range(ctx context.Context, _ kv.Range) (res kv.RangeResult, _ error) {
	select {
	case <-time.After(s.delay(time.Since(s.created))):
		return res, nil
	case <-ctx.Done():
		return res, kv.ErrUnavailable
	}
}

func TestCheckQuorum(t *testing.T) {
	for name, c := range map[string]struct {
		delay func(start time.Duration) time.Duration
		want  error
	}{
		"healthy":     {func(time.Duration) time.Duration { return 0 }, nil},
		"slow":        {func(time.Duration) time.Duration { return quorumTimeout - time.Millisecond }, nil},
		"no majority": {func(time.Duration) time.Duration { return time.Hour }, kv.ErrNoLeader},
		"the client changes to a healthy member": {func(start time.Duration) time.Duration {
			if start < 2*time.Second {
				return time.Hour
			}
			return 0
		}, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := delayedReads{created: time.Now(), delay: c.delay}
			if err := CheckQuorum(t.Context(), s, []byte("a")); !errors.Is(err, c.want) || time.Since(s.created) > quorumTimeout {
				t.Errorf("%s: got %v after %v, want %v", name, err, time.Since(s.created), c.want)
			}
		})
	}
}

// restoredCluster is stopped for ten seconds, and then has another cluster ID than the client
// expects.
type restoredCluster struct {
	kv.KV
	stopped time.Time
}

func (s restoredCluster) Range(context.Context, kv.Range) (res kv.RangeResult, _ error) {
	if time.Since(s.stopped) < 10*time.Second {
		return res, kv.ErrUnavailable
	}
	return res, kv.Errorf(kv.Unavailable, "%w: its cluster ID is 2, not 1", client.ErrOtherCluster)
}

func TestReportOutagesNamesAnotherCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		stop := ReportOutages(t.Context(), &out, restoredCluster{stopped: time.Now()}, []byte("a"))
		time.Sleep(time.Minute)
		stop()
		for _, want := range []string{"no response from the cluster", "its cluster ID is 2, not 1", "concord login --refresh"} {
			if strings.Count(out.String(), want) != 1 {
				t.Errorf("got %q, want %q once", out.String(), want)
			}
		}
	})
}
