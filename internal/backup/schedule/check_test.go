package schedule

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/concord-kv/concord/internal/backup/archive"
	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/backup/series"
)

// withUploads runs a test with a member whose destination has a full backup and two uploads.
func withUploads(t *testing.T, test func(*testing.T, *fixture)) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.run(0)
		f.await()
		for range 2 {
			f.put("a", "1")
			f.await()
		}
		test(t, f)
	})
}

// checkRepair waits until the member reports cause without any age, while it cannot write. Then it
// lets the member write, and restores the current state.
func (f *fixture) checkRepair(cause string) {
	f.t.Helper()
	f.until("the status has the cause and no ages", func() bool {
		s := f.status(0)
		return strings.Contains(s.Problem, cause) && s.VerifiedAgeMillis < 0 && s.UploadAgeMillis < 0
	})
	f.store.hangs.Store(false)
	f.awaitHealthy()
	f.checkRevision(time.Time{}, f.leader().Status().Revision)
	last := f.put("b", "new")
	f.await()
	f.checkRevision(time.Time{}, last)
}

func (f *fixture) awaitHealthy() {
	f.t.Helper()
	f.until("the status has no problem", func() bool {
		s := f.status(0)
		return s.Problem == "" && s.VerifiedAgeMillis >= 0
	})
}

// blockFulls lets only the uploads of log entries pass.
func (f *fixture) blockFulls() {
	f.store.onlyFulls.Store(true)
	f.store.hangs.Store(true)
}

func (f *fixture) plant(o series.Object) {
	must(f.t, os.MkdirAll(filepath.Dir(f.path(o)), 0o700))
	must(f.t, os.WriteFile(f.path(o), []byte("foreign"), 0o600))
}

func TestLostObjectsAreReplaced(t *testing.T) {
	for name, c := range map[string]struct {
		change func(f *fixture, s *series.Series) error
		cause  string
	}{
		"all":          {func(f *fixture, _ *series.Series) error { return os.RemoveAll(f.store.String()) }, "lost the full backup"},
		"first upload": {func(f *fixture, s *series.Series) error { return os.Remove(f.path(s.Logs[0])) }, "lost the log entries"},
		"last upload":  {func(f *fixture, s *series.Series) error { return os.Remove(f.path(s.Newest())) }, "lost the log entries"},
		"truncated":    {func(f *fixture, s *series.Series) error { return os.Truncate(f.path(s.Fulls[0]), 9) }, "size has changed"},
		"changed before a new term": {func(f *fixture, s *series.Series) error {
			f.stop[0]()
			defer f.run(0)
			return os.WriteFile(f.path(s.Fulls[0]), make([]byte, s.Fulls[0].Size), 0o600)
		}, "no longer matches its checksum"},
	} {
		t.Run(name, func(t *testing.T) {
			withUploads(t, func(t *testing.T, f *fixture) {
				f.awaitHealthy()
				f.blockFulls()
				must(t, c.change(f, f.series()))
				f.checkRepair(c.cause)
			})
		})
	}
}

// TestOtherHistory simulates a cluster that was started from an old copy of its disks, or of its
// running machine.
func TestOtherHistory(t *testing.T) {
	for name, c := range map[string]struct {
		ahead   uint64
		restart bool
	}{"behind": {50, true}, "other entries": {0, true}, "running": {50, false}} {
		t.Run(name, func(t *testing.T) {
			withUploads(t, func(t *testing.T, f *fixture) {
				f.cfg.Retention = &series.Retention{}
				f.blockFulls()
				if c.restart {
					f.stop[0]()
				}
				foreign := f.series().Newest()
				foreign.Last, foreign.Sum = foreign.Last+c.ahead, foreign.Sum+1
				f.plant(foreign)
				abandoned := f.series()
				if c.restart {
					f.run(0)
				}
				f.checkRepair("old copy")
				must(t, f.verify())
				if b := f.branches(); len(b) != 2 || !slices.Equal(b[0].Fulls, abandoned.Fulls) || !slices.Equal(b[0].Logs, abandoned.Logs) {
					t.Errorf("got %d branches and the first one %+v, want 2 and %+v", len(b), b[0], abandoned)
				}
			})
		})
	}
}

// TestRunningCopy checks that a cluster continues its own branch while a copy of it uses the next
// one.
func TestRunningCopy(t *testing.T) {
	withUploads(t, func(t *testing.T, f *fixture) {
		foreign := f.series().Fulls[0]
		foreign.Branch, foreign.To = 1, time.Now()
		f.plant(foreign)
		f.until("the member reports the copy", func() bool {
			s := f.status(0)
			return strings.Contains(s.Problem, "a copy of this cluster") && s.UploadAgeMillis < 0
		})
		f.put("a", "2")
		f.until("the next upload", func() bool { return f.branches()[0].Newest().Last == uint64(f.leader().Status().Applied) })

		silent := foreign
		silent.To = foreign.To.Add(-series.MaxSilence)
		must(t, os.Rename(f.path(foreign), f.path(silent)))
		f.until("the next branch", func() bool { return f.series().Branch == 2 })
		f.awaitHealthy()
		f.checkLosses()
		f.stop[0]()
		f.run(0)
		f.put("a", "3")
		f.await()
		f.checkLosses()
		f.checkRevision(time.Time{}, f.leader().Status().Revision)
	})
}

func TestChangedRecipients(t *testing.T) {
	withUploads(t, func(t *testing.T, f *fixture) {
		for locked := range 2 { // encryption is turned on, and then its key is replaced
			f.stop[0]()
			//lint:ignore SA1019 most users have such a key
			key, err := age.GenerateX25519Identity()
			must(t, err)
			f.cfg.Recipients, f.keys = archive.Recipients{key.Recipient()}, archive.Identities{key}
			f.put("a", "2")
			f.blockFulls()
			f.run(0)
			f.checkRepair("recipients")
			b, err := f.reader().Verify(t.Context())
			must(t, err)
			b.Close()
			if b.Locked != 2*locked { // the uploads after the plain backup end with the first key
				t.Errorf("got %d backups that need another key, want %d", b.Locked, 2*locked)
			}
		}
		if periods, _ := f.series().Periods(); len(periods) != 1 || periods[0].Fulls != 3 || !periods[0].Plain || !periods[0].Encrypted {
			t.Errorf("got the periods %+v, want one that is partly encrypted and has three full backups", periods)
		}
		first := f.series().Fulls[0].To
		_, err := f.revisionAt(first.Add(-time.Hour))
		if limit, ok := errors.AsType[*series.LimitError](err); !ok || !limit.First.Equal(first) {
			t.Errorf("before the first backup: got %v, want an error with the time %v", err, first)
		}
	})
}

func TestVerifyNamesTheDamagedPeriod(t *testing.T) {
	withUploads(t, func(t *testing.T, f *fixture) {
		first := f.series().Fulls[0]
		f.stop[0]()
		f.cfg.Interval = 10 * time.Second
		f.run(0)
		f.put("a", "2")
		f.until("a second full backup", func() bool { return len(f.series().Fulls) > 1 })
		f.stop[0]()
		must(t, os.WriteFile(f.path(first), make([]byte, len(f.content(first))), 0o600))
		if got := fmt.Sprint(f.verify()); !strings.Contains(got, "affects the times from") || !strings.Contains(got, "can still be restored") {
			t.Error(got)
		}
	})
}

// Yesterday has two full backups. A new leader finds that the later one is damaged.
func TestRetentionKeepsAnIntactBackupInsteadOfADamagedOne(t *testing.T) {
	withUploads(t, func(t *testing.T, f *fixture) {
		f.stop[0]()
		f.cfg.Interval = 10 * time.Second
		f.run(0)
		f.put("a", "2")
		f.until("a second backup", func() bool { s := f.series(); return len(s.Fulls) > 1 && s.Fulls[1].Verified })
		f.stop[0]()
		fulls := f.series().Fulls
		for i, o := range fulls {
			fulls[i].To = o.To.Add(-time.Hour) // the virtual time starts at midnight
			for _, suffix := range []string{"", series.ChecksumSuffix} {
				must(t, os.Rename(f.path(o)+suffix, f.path(fulls[i])+suffix))
			}
		}
		must(t, os.WriteFile(f.path(fulls[1]), make([]byte, fulls[1].Size), 0o600))
		f.cfg.Interval, f.cfg.Retention = 6*time.Hour, &series.Retention{Daily: 7}
		f.put("a", "3")
		f.run(0)
		f.until("a third backup", func() bool { o, _ := f.series().NewestVerified(); return o.Last > fulls[1].Last })
		time.Sleep(5 * time.Second)
		if _, err := os.Stat(f.path(fulls[0])); err != nil {
			t.Errorf("the only intact backup of the day was deleted; the verification reports: %v", f.verify())
		}
	})
}

func TestTruncatedBackupIsNoLongerVerified(t *testing.T) {
	withUploads(t, func(t *testing.T, f *fixture) {
		f.awaitHealthy()
		f.blockFulls()
		must(t, os.Truncate(f.path(f.series().Fulls[0]), 9))
		f.until("the deletion of the checksum", func() bool { return !f.series().Fulls[0].Verified })
	})
}

// largeStore imitates a directory with years of uploads.
type largeStore struct {
	destination.Store
	spent atomic.Int64 // in List, in nanoseconds
}

func (s *largeStore) List(ctx context.Context, dir, after string) ([]destination.Object, error) {
	const duration = 50 * time.Millisecond
	time.Sleep(duration)
	s.spent.Add(int64(duration))
	return s.Store.List(ctx, dir, after)
}

func TestListsTakeALimitedShareOfTheTime(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		const total = time.Minute
		store := &largeStore{Store: f.store.Store}
		f.store.Store = store
		f.run(0)
		time.Sleep(total)
		if spent := time.Duration(store.spent.Load()); spent < total/30 || spent > total/14 {
			t.Errorf("the lists took %v of %v, want about a twentieth", spent, total)
		}
	})
}
