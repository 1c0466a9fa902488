package schedule

import (
	"io"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/kv"
)

func (f *fixture) checkLosses(want ...string) {
	f.t.Helper()
	o, err := f.leader().Overview(f.t.Context())
	must(f.t, err)
	var got []string
	for _, finding := range wire.SettingFindings(&o) {
		if finding.Kind == "lost_writes" {
			got = append(got, finding.Subject)
		}
	}
	if !slices.Equal(got, want) {
		f.t.Errorf("got lost writes in %q, want %q", got, want)
	}
}

func TestNewerBackupsAreReportedForOneDay(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		f.moveLeader(0)
		f.run(0, 1, 2)
		f.await()
		f.put("a", "1")
		f.await()
		f.checkLosses()
		lost := f.series()
		ahead := lost.Newest()
		ahead.Last += 50
		f.plant(ahead)
		f.until("the next branch", func() bool { return f.series().Branch == 1 })
		f.await()
		f.checkLosses("backups " + lost.ID())

		f.moveLeader(1)
		f.await()
		f.checkLosses("backups " + lost.ID())
		if got := f.Node(1).Figures().Backups.Newer.Branch; got != lost.ID() {
			t.Errorf("the next leader reports %q, want %q", got, lost.ID())
		}

		f.stop[1]()
		first := f.series().Fulls[0]
		aged := first
		aged.To = first.To.Add(5*time.Second - reportPeriod)
		for _, suffix := range []string{"", series.ChecksumSuffix} {
			must(t, os.Rename(f.path(first)+suffix, f.path(aged)+suffix))
		}
		f.run(1)
		time.Sleep(6 * time.Second)
		if got := f.Node(1).Figures().Backups.Newer; got != (kv.NewerBackups{}) {
			t.Errorf("after a day, the leader reports %+v, want nothing", got)
		}
	})
}

func TestBranchThatOutlivesTheOtherIsNoCopy(t *testing.T) {
	withUploads(t, func(t *testing.T, f *fixture) {
		f.stop[0]()
		first := f.series()
		store := f.store
		for lasted, want := range map[time.Duration]bool{time.Minute: true, time.Hour: false} {
			start, end := first.Fulls[0], first.Fulls[0]
			start.To, end.To = start.To.Add(-time.Second), first.Newest().To.Add(lasted)
			second := &series.Series{Cluster: first.Cluster, Branch: 1, Fulls: []series.Object{start, end}}
			if got, err := isCopy(t.Context(), store, second); got != want || err != nil {
				t.Errorf("%v after the end of the first branch: got %v and the error %v, want %v", lasted, got, err, want)
			}
		}
	})
}

// After a rollback of all members, such backups would be the only copy of the lost writes.
func TestBackupsThatCannotBeComparedAreKept(t *testing.T) {
	withUploads(t, func(t *testing.T, f *fixture) {
		f.stop[0]()
		old := f.series()
		f.until("the member removes the entries", func() bool {
			f.put("a", "2")
			must(t, f.leader().Backup(t.Context(), io.Discard))
			return uint64(f.leader().Figures().Log.First) > old.Newest().Last+1
		})
		f.cfg.Retention = &series.Retention{}
		for range 2 { // the second run finds the branch of the first one
			f.put("a", "3")
			f.run(0)
			f.await()
			f.checkLosses()
			f.stop[0]()
		}
		b := f.branches()
		if len(b) != 2 || !slices.Equal(b[0].Fulls, old.Fulls) || !slices.Equal(b[0].Logs, old.Logs) {
			t.Errorf("got %d branches and the first one %+v, want 2 and %+v", len(b), b[0], old)
		}
	})
}

// A leader that frees disk space keeps the entry that its next term compares with the backups.
func TestFreeingDiskSpaceStartsNoBranch(t *testing.T) {
	withUploads(t, func(t *testing.T, f *fixture) {
		time.Sleep(f.cfg.UploadInterval)
		for range 2 { // the first call only removes the older snapshot
			must(t, member.Of(f.leader()).Backups().Replica.FreeDiskSpace(t.Context()))
			synctest.Wait()
		}
		f.stop[0]()
		f.put("a", "2")
		f.run(0)
		f.await()
		if got := len(f.branches()); got != 1 {
			t.Errorf("got %d branches, want 1", got)
		}
	})
}
