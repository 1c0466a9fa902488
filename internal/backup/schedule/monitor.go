package schedule

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/kv"
)

// monitor tests whether this member can use the backup destination. It runs on every member, so
// that a problem is reported before the member becomes the leader.
type monitor struct {
	*Runner
	stored kv.StoredBackupSchedule
}

// run regularly tests the backup destination until ctx ends. Most tests only list files. A test
// also writes to the destination in these cases: at the start, once per hour, after a failed test,
// and after this member has reconnected to a leader.
func (m *monitor) run(ctx context.Context, cfg Config) {
	isDirectory := !destination.IsURL(cfg.Store.String())
	marker := m.stored.Marker
	period := cfg.maxPause() // requests to a bucket cost money
	if isDirectory {
		period = cfg.UploadInterval
	}
	var next, nextWrite time.Time
	connected := true
	for ok := true; ok; ok = sleep(ctx, cfg.tick()) {
		wasConnected := connected
		connected = m.Host.KnowsLeader()
		if connected && !wasConnected {
			next = time.Time{}
			nextWrite = time.Time{}
		}
		if cluster, _ := m.Host.Leads(); cluster == 0 || time.Now().Before(next) { // a new member may have no state yet
			continue
		}
		p := m.probe(&cfg, marker, fmt.Sprint(m.stored.Version))
		p.onlyMarkers = time.Now().Before(nextWrite)
		markers, err := m.attempt(ctx, p, cfg.patience())
		if ctx.Err() != nil || errors.Is(err, errReplaced) {
			return
		}
		if _, lost := errors.AsType[*markerError](err); lost && m.stored.Marker == "" {
			err = fmt.Errorf("%w; mount it, or restart the member if you have replaced the directory", err)
		}
		m.publish(cfg.Store.String(), markers, err)
		next = time.Now().Add(period)
		if err != nil {
			next = time.Now().Add(cfg.firstPause())
			nextWrite = time.Time{}
			continue
		}
		if !p.onlyMarkers {
			nextWrite = time.Now().Add(cfg.inspectAfter())
		}
		if marker == "" && isDirectory {
			marker = markers[0]
		}
	}
}

// attempt tests the backup destination once. If the test takes longer than patience, attempt
// reports that the destination does not respond. It still waits for the test to end, so that
// blocked tests do not accumulate.
func (m *monitor) attempt(ctx context.Context, p probe, patience time.Duration) (markers []string, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		markers, err = p.run(ctx)
	}()
	select {
	case <-done:
	case <-time.After(patience):
		m.publish(p.store.String(), nil, fmt.Errorf("%v does not respond", p.store))
		<-done
	}
	return markers, err
}

func (m *monitor) publish(location string, markers []string, err error) {
	test := &kv.BackupTest{Version: m.stored.Version, Markers: markers}
	if err != nil {
		test.Failure = strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	last := m.test.Swap(test)
	failedBefore := last != nil && last.Version == test.Version && last.Failure != ""
	switch {
	case err != nil && !failedBefore:
		m.Logger.Warn("the test of the destination of backups fails on this member", "destination", location, "error", err)
	case err == nil && failedBefore:
		m.Logger.Info("the test of the destination of backups succeeds again", "destination", location)
	}
}
