package schedule

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/kv"
)

const (
	// comparedObjects is how many recent uploads are compared with the log. One is not enough,
	// because diverged logs can have identical entries, such as the first entry of a term.
	comparedObjects = 8
	// reportPeriod is how long the status reports backups with changes that the cluster lacks.
	reportPeriod = 24 * time.Hour
	// recallLimit is the age of a branch after which a new leader no longer reports it. With a
	// short retention, the following branch always looks new, and the report would never end.
	recallLimit = 7 * 24 * time.Hour
)

// diverges reports whether the backups in s come from another log than that of member. A backup
// that goes beyond the commit index counts as diverged.
//
// The caller must read the commit index after listing the backups. Otherwise, a backup stored in
// between would seem to diverge.
func diverges(member Member, s *series.Series, committed uint64) bool {
	recent := slices.Concat(s.Fulls[max(0, len(s.Fulls)-1):], s.Logs[max(0, len(s.Logs)-comparedObjects):])
	return slices.ContainsFunc(recent, func(o series.Object) bool {
		if o.Last > committed {
			return true
		}
		if sum := entrySum(member, o.Last); sum != 0 && o.Sum != 0 {
			return sum != o.Sum
		}
		// A recovery takes the index of the first lost entry, and leaves only a term there. No
		// leader uploads an entry of a later term than its own.
		term, err := member.Term(o.Last)
		return err == nil && !o.Full && term > o.Term
	})
}

// logContains reports whether the log of member provably has the last entry of o.
func logContains(member Member, o series.Object) bool {
	return o.Sum != 0 && o.Sum == entrySum(member, o.Last)
}

// precedesRecovery reports whether s began before the last recovery of the cluster.
func precedesRecovery(member Member, s *series.Series) bool {
	r := member.LastRecovery()
	objects := slices.Concat(s.Fulls, s.Logs)
	if r.LastIndex == 0 || len(objects) == 0 {
		return false
	}
	if slices.ContainsFunc(objects, func(o series.Object) bool { return o.Term <= r.LastTerm || o.Last <= r.LastIndex }) {
		return true
	}
	// The old cluster can have stored all of s while the survivor was away. A clock can be wrong,
	// so the time decides only if the log does not prove that s is the cluster's own.
	return !logContains(member, s.Newest()) && s.Start().Before(time.UnixMilli(r.UnixMilli))
}

// exceedsSurvivor reports whether s has entries that the member of the last recovery lacked.
// Backups contain only committed entries, so a longer log of an earlier term lacks some of them.
func exceedsSurvivor(member Member, s *series.Series) bool {
	r := member.LastRecovery()
	objects := slices.Concat(s.Fulls, s.Logs)
	return slices.ContainsFunc(objects, func(o series.Object) bool { return o.Term > r.LastTerm || o.Last > r.LastIndex })
}

// lacksChanges is like diverges, but needs no log entries for backups from before a recovery.
func lacksChanges(member Member, s *series.Series, committed uint64) bool {
	if precedesRecovery(member, s) {
		return exceedsSurvivor(member, s)
	}
	return diverges(member, s, committed)
}

// previousBranch returns the branch before s. It is empty if there is none, and after an error.
func previousBranch(ctx context.Context, store destination.Store, s *series.Series) (*series.Series, error) {
	if s.Branch == 0 {
		return &series.Series{}, nil
	}
	branches, err := series.ListRecent(ctx, store, s.Cluster, s.Branch-1)
	return branches.Get(s.Branch - 1), err
}

// isCopy reports whether s began while the cluster still wrote the previous branch. As in
// [series.Branches.At], a branch that has outlived the other one is no longer in doubt.
func isCopy(ctx context.Context, store destination.Store, s *series.Series) (bool, error) {
	previous, err := previousBranch(ctx, store, s)
	if err != nil {
		return false, err
	}
	return s.Overlaps(previous) && s.Newest().To.Sub(previous.Newest().To) < series.MaxSilence, nil
}

// reportNewer shows in the status that the cluster lacks the last changes of s, unless they are
// those of a copy.
func reportNewer(ctx context.Context, member Member, store destination.Store, s *series.Series, detected time.Time) {
	if copied, err := isCopy(ctx, store, s); err != nil || !copied {
		member.SetNewer(kv.NewerBackups{Destination: store.String(), Branch: s.ID(), Until: s.Newest().To}, detected.Add(reportPeriod))
	}
}

// recallNewer continues the report of an earlier leader that has recently started a branch.
func (t *term) recallNewer(ctx context.Context, current *series.Series, committed uint64) {
	if current.Empty() || time.Since(current.Start()) > reportPeriod {
		return
	}
	previous, err := previousBranch(ctx, t.Store, current)
	if err != nil || previous.Empty() { // an old branch must not prevent new backups
		return
	}
	// A branch alone proves no loss: a leader also starts one if it cannot compare the backups.
	wentBack := len(current.Fulls) > 0 && current.Fulls[0].Last < previous.Newest().Last
	lost := wentBack || lacksChanges(t.member, previous, committed)
	if lost && time.Since(previous.Newest().To) < recallLimit {
		reportNewer(ctx, t.member, t.Store, previous, current.Start())
	}
}

// compareWithBackups reports newer backups before a paused schedule resumes, so that the response
// to the confirmation names them. It ignores errors, because the leader repeats the comparison.
func (r *Runner) compareWithBackups(ctx context.Context, store destination.Store) {
	cluster, _ := r.Host.Leads()
	branches, err := series.ListRecent(ctx, store, kv.ClusterID(cluster), math.MaxInt)
	if err != nil {
		return
	}
	committed, _, err := r.Host.StateHash(ctx)
	if err == nil && lacksChanges(r.Host, branches.Latest(), committed) {
		reportNewer(ctx, r.Host, store, branches.Latest(), time.Now())
	}
}

// LastRestorable returns the object with the newest state of a cluster that the destination of s
// can restore. It reads only names, and needs no running member.
func LastRestorable(ctx context.Context, s kv.StoredBackupSchedule, o destination.Options, cluster kv.ClusterID) (series.Object, error) {
	r := Runner{Open: func(location string) (destination.Store, error) { return destination.Open(location, o) }}
	otherServer := takeServerMarker(&s)
	cfg, err := r.config(&s.BackupSchedule, otherServer)
	if err != nil {
		return series.Object{}, err
	}
	branches, err := series.ListRecent(ctx, cfg.Store, cluster, math.MaxInt)
	if err != nil {
		return series.Object{}, err
	}
	if _, verified := branches.Latest().NewestVerified(); !verified {
		return series.Object{}, fmt.Errorf("this machine finds no verified backup of cluster %v there", cluster)
	}
	copied, err := isCopy(ctx, cfg.Store, branches.Latest())
	if err != nil {
		return series.Object{}, err
	}
	if copied {
		return series.Object{}, series.ErrConcurrent
	}
	periods, _ := branches.Latest().Periods() // a restore also uses unverified backups
	return periods[len(periods)-1].End(), nil
}
