//go:build netns

package server_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/backup/schedule"
	"github.com/concord-kv/concord/internal/backup/series"
	membercore "github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// startWithoutHistory starts a member whose rare heartbeats make hours of virtual time cheap.
func startWithoutHistory(t *testing.T) defaultMember {
	return serveOnDisk(t, new(vfs.Mem), concord.Timing(time.Second, 10*time.Second))
}

// countSeconds writes the numbers from 0 to the key k00000, and waits a second after each.
func (m defaultMember) countSeconds(seconds int) {
	for second := range seconds {
		m.fill("k", 0, 0, strconv.Itoa(second))
		time.Sleep(time.Second)
	}
}

func TestCostlyNumberOfOldRevisionBytes(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := startWithoutHistory(t)
		value := letters(1<<20 - 1<<10)
		for range 400 {
			m.fill("k", 0, 0, value)
			time.Sleep(100 * time.Millisecond)
		}
		time.Sleep(time.Minute)
		last := m.node.Status().Revision
		m.expect(fmt.Sprint("GET /v1/keys/k00000?rev=", last-(256*3/4-4)), "", "", 200, "")
		m.expect(fmt.Sprint("GET /v1/keys/k00000?rev=", last-258), "", "", 400, "COMPACTED")
	})
}

func TestCostlyNumberOfPrecisionOfReadsByTime(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		const seconds = 4 * 3600
		m := startWithoutHistory(t)
		m.expect("PUT /v1/cluster/reads", "", `{"history_ms":86400000}`, 200, "")
		m.countSeconds(seconds)
		for ago := 1; ago < seconds*3/4; ago += 1 + ago/10 {
			at := time.Now().Add(-time.Duration(ago) * time.Second).UTC().Format(time.RFC3339Nano)
			got := must(strconv.Atoi(textOf(m.expect("GET /v1/keys/k00000?at="+at, "", "", 200, ""))))(t)
			if tooOld := seconds - ago - got; tooOld < 0 || tooOld > ago/4+3 {
				t.Errorf("the state of %d s ago is %d s too old, want 0 to %d s", ago, tooOld, ago/4+3)
			}
		}
	})
}

// interruptedStore is a destination of backups that rejects uploads while it is down.
type interruptedStore struct {
	destination.Store
	down atomic.Bool
}

func (s *interruptedStore) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	if s.down.Load() {
		return errors.New("the destination is down")
	}
	return s.Store.Put(ctx, name, write)
}

func TestCostlyNumbersOfRestorePrecisionAfterOutage(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		const seconds = 10 * 3600
		m := startWithoutHistory(t)
		store := &interruptedStore{Store: must(destination.Open(t.TempDir(), destination.Options{}))(t)}
		cfg := schedule.Config{Store: store, Interval: 24 * time.Hour, Logger: slog.New(slog.DiscardHandler)}
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		running.Go(func() { schedule.Run(t.Context(), membercore.Of(m.node).Backups(), cfg) })
		time.Sleep(time.Minute + 500*time.Millisecond)

		store.down.Store(true)
		m.countSeconds(seconds)
		store.down.Store(false)
		end, status := time.Now(), m.node.Status()
		time.Sleep(3 * time.Minute)

		reader := series.Reader{Store: store, Series: must(series.List(t.Context(), store, status.Cluster))(t).Latest()}
		for ago, want := range map[int][2]kv.Revision{4 * 3600: {0, 1}, 9 * 3600: {2, 60}} {
			var worst kv.Revision
			for _, ago := range []int{ago, ago - 20, ago - 40} {
				rebuilt := must(reader.Rebuild(t.Context(), end.Add(-time.Duration(ago)*time.Second)))(t)
				worst = max(worst, status.Revision-kv.Revision(ago-1)-rebuilt.Status().Revision)
				rebuilt.Close()
			}
			if worst < want[0] || worst > want[1] {
				t.Errorf("upload after %d s: the state is up to %d s too old, want %d to %d s", ago, worst, want[0], want[1])
			}
		}
	})
}
