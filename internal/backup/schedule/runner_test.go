package schedule

import (
	"context"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/logtest"
)

// mounted is storage under another name.
type mounted struct {
	destination.Store
	name string
}

func (m mounted) String() string { return m.name }

// startRunner starts the runner of a member, in whose file system every destination is storage.
func (f *fixture) startRunner(i int, own kv.BackupSchedule, storage destination.Store) {
	if f.stop[i] != nil {
		f.stop[i]()
	}
	host := member.Of(f.Node(i)).Backups()
	r := &Runner{
		Host: host, Own: own, Logger: f.cfg.Logger, UploadInterval: f.cfg.UploadInterval,
		Open: func(location string) (destination.Store, error) { return mounted{storage, location}, nil },
	}
	host.SetScheduler(r)
	ctx, cancel := context.WithCancel(context.Background())
	var group sync.WaitGroup
	group.Go(func() { r.Run(ctx) })
	f.stop[i] = func() {
		cancel()
		group.Wait()
	}
	f.t.Cleanup(f.stop[i])
}

// settings returns the settings of a member that stores a full backup per second, and keeps only
// the last one.
func (f *fixture) settings(recipients ...string) kv.BackupSchedule {
	return kv.BackupSchedule{Destination: f.store.String(), Recipients: recipients, Interval: time.Second}
}

func (f *fixture) newRecipient() string {
	//lint:ignore SA1019 most users have such a key
	key, err := age.GenerateX25519Identity()
	must(f.t, err)
	f.keys = append(f.keys, key)
	return key.Recipient().String()
}

func (f *fixture) otherDisk() destination.Store {
	disk, err := destination.Open(f.t.TempDir(), destination.Options{})
	must(f.t, err)
	return disk
}

func (f *fixture) moveLeader(i int) {
	f.t.Helper()
	f.until("the leader has changed", func() bool {
		return f.Leader() == i || f.leader().MoveLeader(f.t.Context(), f.Node(i).Status().Member) == nil && f.Leader() == i
	})
}

func (f *fixture) change(i int, c kv.BackupScheduleChange) error {
	return f.Node(i).Capabilities().BackupScheduler.ChangeBackupSchedule(f.t.Context(), c)
}

// awaitNotes waits until the notes of the status contain all texts. Without texts, no note may
// mention backups.
func (f *fixture) awaitNotes(texts ...string) {
	f.t.Helper()
	var notes string
	defer func() { f.t.Logf("notes: %s", notes) }()
	f.until("the status has the notes "+strings.Join(texts, ", "), func() bool {
		time.Sleep(f.cfg.tick())
		o, err := f.leader().Overview(f.t.Context())
		must(f.t, err)
		notes = strings.Join(wire.FromOverview(&o).Health.Notes, "\n")
		missing := func(text string) bool { return !strings.Contains(notes, text) }
		return !slices.ContainsFunc(texts, missing) && (len(texts) > 0 || missing("backup"))
	})
}

// work writes keys for several intervals of full backups, and returns the last revision.
func (f *fixture) work() (last kv.Revision) {
	for range 4 {
		last = f.put("k", "v")
		time.Sleep(time.Second)
	}
	return last
}

func (f *fixture) checkEncrypted() {
	f.t.Helper()
	s := f.series()
	if i := slices.IndexFunc(slices.Concat(s.Fulls, s.Logs), func(o series.Object) bool { return o.Keys == 0 }); i >= 0 || s.Empty() {
		f.t.Fatalf("got the objects %+v, want only encrypted ones", s)
	}
}

func TestWeakerLeaderKeepsEncryptionAndRetention(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		strict := f.settings(f.newRecipient())
		strict.KeepForever = true
		f.moveLeader(0)
		f.startRunner(0, strict, f.store.Store)
		f.startRunner(1, f.settings(), f.store.Store)
		f.startRunner(2, f.settings(), f.store.Store)
		f.await()
		first := f.series().Fulls[0]
		check := func() {
			t.Helper()
			f.checkEncrypted()
			if got := f.series().Fulls[0]; got != first {
				t.Fatalf("got the oldest backup %+v, want %+v", got, first)
			}
		}
		f.awaitNotes("the setting backup-recipient differs", "the setting backup-keep-forever differs")
		f.moveLeader(1)
		f.work()
		f.await()
		check()

		// The other members remember the settings of a member that is down.
		f.stop[0]()
		f.Kill(0)
		f.moveLeader(2)
		last := f.work()
		f.await()
		check()
		f.checkRevision(time.Time{}, last)

		// After a restart, they know only that the backups are encrypted.
		f.startRunner(2, f.settings(), f.store.Store)
		f.awaitNotes("the backups are encrypted, but the leader has no recipient")
		f.startRunner(2, f.settings(strict.Recipients...), f.store.Store)
		f.work()
		f.await()
		check()

		// The weaker settings apply when all members have them.
		f.startRunner(2, f.settings(), f.store.Store)
		f.Restart(0)
		f.startRunner(0, f.settings(), f.store.Store)
		f.until("only plain backups remain", func() bool { return f.work() > 0 && f.series().Fulls[0].Keys == 0 })
	})
}

func TestBlockedDeletionIsReported(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		f.moveLeader(0)
		var log logtest.Buffer
		f.cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		absent := f.Node(2).Name()
		f.Kill(2)
		f.startRunner(0, f.settings(), f.store.Store)
		f.startRunner(1, f.settings(), f.store.Store)
		f.work()
		f.until("the warning", func() bool { return strings.Contains(log.String(), `is unknown" members=`+absent) })
		f.awaitNotes() // the backups do not fail
	})
}

func TestSettingsWithSeparateDisks(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		f.moveLeader(0)
		for i, storage := range []destination.Store{f.store.Store, f.store.Store, f.otherDisk()} {
			f.startRunner(i, f.settings(), storage)
		}
		f.awaitNotes("fails on "+f.Node(2).Name()+":", "is not shared with the leader")
		f.startRunner(2, f.settings(), f.store.Store)
		f.await()
		f.awaitNotes()

		remount := f.unmount()
		f.awaitNotes("is not mounted")
		remount()
		f.awaitNotes()
	})
}

// unmount replaces the destination by an empty directory.
func (f *fixture) unmount() (remount func()) {
	dir, aside := f.store.String(), filepath.Join(f.t.TempDir(), "aside")
	f.until("no member is writing", func() bool { return true })
	must(f.t, os.Rename(dir, aside))
	must(f.t, os.Mkdir(dir, 0o700))
	return func() {
		f.until("no member is writing", func() bool { return true })
		must(f.t, os.RemoveAll(dir))
		must(f.t, os.Rename(aside, dir))
	}
}

func (f *fixture) checkEmpty(store destination.Store) {
	f.t.Helper()
	if objects, err := store.List(f.t.Context(), "", ""); len(objects) > 0 || err != nil {
		f.t.Fatalf("got the objects %v and the error %v, want none", objects, err)
	}
}

func TestStoredSchedule(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		local, none := f.otherDisk(), kv.BackupSchedule{}
		f.moveLeader(0)
		for i, storage := range []destination.Store{f.store.Store, f.store.Store, local} {
			f.startRunner(i, none, storage)
		}
		must(t, f.change(1, kv.BackupScheduleChange{Destination: new(f.store.String()), Recipients: &[]string{f.newRecipient()}}))
		f.await()
		f.awaitNotes("fails on "+f.Node(2).Name()+":", "is not shared by all members")
		f.moveLeader(2)
		f.awaitNotes("backups fail")
		f.work()
		f.checkEmpty(local)

		// The schedule takes precedence over the settings of a member that returns with the right
		// storage.
		f.startRunner(2, f.settings(), f.store.Store)
		f.await()
		f.awaitNotes("the stored backup schedule overrides backup-interval, backup-keep-all")
		f.startRunner(2, none, f.store.Store)

		// A failed mount causes no gap, and a change of another field neither accepts it nor ends
		// the encryption.
		before := f.await()
		remount := f.unmount()
		last := f.work()
		f.awaitNotes("backups fail", "is not mounted")
		if err := f.change(2, kv.BackupScheduleChange{KeepDaily: new(1)}); kv.CodeOf(err) != kv.FailedPrecondition {
			t.Fatalf("change without the mount: got the error %v, want a failed precondition", err)
		}
		f.checkEmpty(f.store)
		remount()
		must(t, f.change(2, kv.BackupScheduleChange{KeepDaily: new(1)}))
		f.await()
		f.awaitNotes()
		f.checkEncrypted()
		f.checkRevision(before.Add(1500*time.Millisecond), last-2)
		if fulls := f.series().Fulls; len(fulls) != 1 {
			t.Errorf("got the full backups %+v, want only the first one", fulls)
		}

		// The operator accepts an emptied directory.
		f.unmount()
		must(t, f.change(0, kv.BackupScheduleChange{Confirm: true}))
		f.await()
		f.awaitNotes()

		must(t, f.Node(0).Capabilities().BackupScheduler.RemoveBackupSchedule(t.Context()))
		f.until("the status has no backups", func() bool { return f.status(0).Destination == "" })
		f.unmount()
		f.work()
		f.checkEmpty(f.store)
	})
}

func TestFirstScheduleInheritsSettings(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		own := f.settings(f.newRecipient())
		own.KeepMonthly = 60
		f.startRunner(0, own, f.store.Store)
		f.startRunner(1, kv.BackupSchedule{}, f.store.Store)
		f.startRunner(2, f.settings(), f.store.Store)
		must(t, f.change(1, kv.BackupScheduleChange{Destination: &own.Destination}))
		got, err := f.Node(2).Capabilities().BackupScheduler.BackupSchedule(t.Context())
		if err != nil || !slices.Equal(got.Recipients, own.Recipients) || got.KeepMonthly != 60 {
			t.Errorf("got the schedule %+v and the error %v, want %+v", got, err, own)
		}
	})
}

func TestFirstScheduleNeedsAllSettings(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		leader := f.Leader()
		f.startRunner(leader, f.settings(), f.store.Store)
		f.startRunner((leader+1)%3, f.settings(), f.store.Store)
		f.Kill((leader + 2) % 3)
		c := kv.BackupScheduleChange{Destination: new(f.store.String())}
		if err := f.change(leader, c); kv.CodeOf(err) != kv.FailedPrecondition {
			t.Errorf("got the error %v, want a refusal while a member is down", err)
		}
		c.Recipients, c.KeepForever = &[]string{f.newRecipient()}, new(true)
		must(t, f.change(leader, c))
	})
}

// silentStore is a directory on a file server that does not respond.
type silentStore struct {
	destination.Store
	released chan struct{}
}

func (s silentStore) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	<-s.released
	return s.Store.Put(ctx, name, write)
}

func TestSilentDestination(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		silent := silentStore{f.store.Store, make(chan struct{})}
		f.moveLeader(0)
		for i, storage := range []destination.Store{f.store.Store, f.store.Store, silent} {
			f.startRunner(i, kv.BackupSchedule{}, storage)
		}
		must(t, f.change(0, kv.BackupScheduleChange{Destination: new(f.store.String())}))
		f.awaitNotes("fails on "+f.Node(2).Name()+":", "does not respond")
		close(silent.released)
		f.awaitNotes()
	})
}

func TestCanceledProbeWaitsForItsWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, err := destination.Open(t.TempDir(), destination.Options{})
		must(t, err)
		slow := silentStore{dir, make(chan struct{})}
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(10*time.Millisecond, cancel)
		time.AfterFunc(20*time.Millisecond, func() { close(slow.released) })
		_, _ = probe{store: slow, cluster: 1, object: "1/test/a"}.run(ctx)
		select {
		case <-slow.released:
		default:
			t.Error("the probe has returned while it still writes")
			<-slow.released
		}
	})
}

// Below feature level 4, only the version remains of a removed schedule.
func TestUnknownProtectionMustBeStated(t *testing.T) {
	change := kv.BackupScheduleChange{Destination: new(t.TempDir())}
	_, err := new(Runner).Prepare(t.Context(), kv.StoredBackupSchedule{Version: 2}, change)
	if kv.CodeOf(err) != kv.FailedPrecondition {
		t.Errorf("got %v, want a refusal", err)
	}
}

// slowParent is a context that ends without telling its children. Every context is in this state
// for a moment.
type slowParent struct{ context.Context }

func (slowParent) Value(any) any                { return nil }
func (slowParent) AfterFunc(func()) func() bool { return func() bool { return true } }

func TestRunnerUploadsBeforeStop(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		r := &Runner{
			Host: member.Of(f.Node(0)).Backups(), Own: f.settings(), Logger: f.cfg.Logger, UploadInterval: 5 * time.Second,
			Open: func(string) (destination.Store, error) { return f.store, nil },
		}
		r.Own.Interval = time.Hour
		member.Of(f.Node(0)).Backups().SetScheduler(r)
		ctx, cancel := context.WithCancel(t.Context())
		var group sync.WaitGroup
		group.Go(func() { r.Run(slowParent{ctx}) })
		f.await()
		last := f.put("a", "1")
		cancel()
		group.Wait()
		f.checkRevision(time.Time{}, last)
	})
}

// frozenStore blocks writes like a frozen file system, which ignores the context.
type frozenStore struct {
	destination.Store
	frozen atomic.Bool
}

func (s *frozenStore) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	for s.frozen.Load() {
		time.Sleep(10 * time.Millisecond)
	}
	return s.Store.Put(ctx, name, write)
}

func TestHungUploadIsReportedAndDoesNotDelayStop(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		store := &frozenStore{Store: f.store.Store}
		defer time.Sleep(time.Second) // the abandoned call returns
		defer store.frozen.Store(false)
		own := f.settings()
		own.Interval = time.Hour
		f.startRunner(0, own, store)
		f.await()
		store.frozen.Store(true)
		last := f.put("a", "1")
		time.Sleep(10 * f.cfg.UploadInterval)
		if got := f.status(0).Problem; !strings.HasPrefix(got, "backups fail") || !strings.Contains(got, "does not respond") {
			t.Errorf("got the problem %q, want a destination that does not respond", got)
		}
		store.frozen.Store(false)
		f.await()
		f.awaitNotes()
		f.checkRevision(time.Time{}, last)

		store.frozen.Store(true)
		f.put("a", "2")
		time.Sleep(2 * f.cfg.UploadInterval)
		began := time.Now()
		f.stop[0]()
		if got := time.Since(began); got > time.Second {
			t.Errorf("the stop took %v, want at most 1s", got)
		}
	})
}
