package schedule

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/kv"
)

// writeOnlyStore accepts uploads while its listings or downloads fail.
type writeOnlyStore struct {
	destination.Store
	noLists, noDownloads atomic.Bool
	puts                 atomic.Int64
}

func (s *writeOnlyStore) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	s.puts.Add(1)
	return s.Store.Put(ctx, name, write)
}

func (s *writeOnlyStore) List(ctx context.Context, dir, after string) ([]destination.Object, error) {
	if s.noLists.Load() {
		return nil, errors.New("access is refused")
	}
	return s.Store.List(ctx, dir, after)
}

func (s *writeOnlyStore) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	if s.noDownloads.Load() {
		return nil, errors.New("access is refused")
	}
	return s.Store.Get(ctx, name)
}

func TestFailedChecksNeitherStopNorMultiplyUploads(t *testing.T) {
	for _, name := range []string{"listing", "download"} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				store := &writeOnlyStore{Store: f.store.Store}
				f.store.Store = store
				fails := map[string]*atomic.Bool{"listing": &store.noLists, "download": &store.noDownloads}[name]
				f.run(0)
				f.await()
				fails.Store(true)
				time.Sleep(5 * f.cfg.UploadInterval)
				before := store.puts.Load()
				want := f.put("a", "1")
				time.Sleep(10 * f.cfg.UploadInterval)
				if got := store.puts.Load() - before; got != 1 || !strings.Contains(f.status(0).Problem, "access is refused") {
					t.Errorf("got %d uploads and the problem %q, want 1 and the refusal", got, f.status(0).Problem)
				}
				fails.Store(false)
				f.checkRevision(time.Time{}, want)
				f.awaitHealthy()
			})
		})
	}
}

func TestUnreadableFullBackupIsStoredOnce(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		store := &writeOnlyStore{Store: f.store.Store}
		f.store.Store = store
		store.noDownloads.Store(true)
		f.run(0)
		time.Sleep(2 * f.cfg.snapshotAge())
		if s := f.series(); len(s.Fulls) != 1 || s.Fulls[0].Verified || store.puts.Load() != int64(1+len(s.Logs)) {
			t.Errorf("got %+v after %d writes, want one unverified full backup that was written once", s.Fulls, store.puts.Load())
		}
		store.noDownloads.Store(false)
		f.awaitHealthy()
	})
}

func TestSnapshotsKeepEntriesThatAwaitUpload(t *testing.T) {
	withUploads(t, func(t *testing.T, f *fixture) {
		f.store.down.Store(true)
		want := f.put("k", "during")
		time.Sleep(f.cfg.UploadInterval)
		at := time.Now()
		for i := range 3 {
			time.Sleep(f.cfg.UploadInterval)
			f.put("k", fmt.Sprint(i))
			_, err := member.Of(f.leader()).Backups().Snapshot(t.Context())
			must(t, err)
		}
		f.store.down.Store(false)
		f.await()
		f.checkRevision(at, want)
	})
}

type recoveredMember struct {
	Member
	recovery memberfile.Recovery
}

func (m recoveredMember) LastRecovery() memberfile.Recovery { return m.recovery }

func TestRecoveryStartsOneBranch(t *testing.T) {
	for name, lost := range map[string]uint64{"complete": 0, "behind": 1} {
		t.Run(name, func(t *testing.T) {
			withUploads(t, func(t *testing.T, f *fixture) {
				f.stop[0]()
				old := f.series()
				end := old.Newest()
				recovery := memberfile.Recovery{LastTerm: end.Term, LastIndex: end.Last - lost, UnixMilli: time.Now().UnixMilli()}
				f.wrap = func(m Member) Member { return laterTerm{recoveredMember{m, recovery}} }
				f.cfg.Retention = &series.Retention{}
				for range 2 {
					f.put("a", "2")
					f.run(0)
					f.await()
					f.stop[0]()
				}
				if b := f.branches(); len(b) != 2 || len(b[0].Logs) != len(old.Logs) {
					t.Errorf("got %d branches and %d old uploads, want 2 and %d", len(b), len(b[0].Logs), len(old.Logs))
				}
				if got := f.leader().Figures().Backups.Newer.Branch; (got != "") != (lost > 0) {
					t.Errorf("got the newer backups %q after the loss of %d entries", got, lost)
				}
			})
		})
	}
}

// laterTerm is a leader whose term a recovery has raised.
type laterTerm struct{ Member }

func (m laterTerm) Leads() (cluster, term uint64) {
	cluster, term = m.Member.Leads()
	return cluster, term + 1
}

func TestFailedListingDoesNotShowThatBackupsAreUnencrypted(t *testing.T) {
	disk, err := destination.Open(t.TempDir(), destination.Options{})
	must(t, err)
	store := &writeOnlyStore{Store: disk}
	for _, fails := range []bool{false, true} {
		store.noLists.Store(fails)
		if err := new(Runner).checkEncryption(t.Context(), kv.StoredBackupSchedule{}, &Config{Store: store}); (err != nil) != fails {
			t.Errorf("the listing fails: %v; got %v", fails, err)
		}
	}
}
