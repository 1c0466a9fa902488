package schedule

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/sys/backoff"
)

// While listings of the destination fail, uploads continue, and nothing is deleted. A new leader
// needs one listing before it uploads, because it must know whose backups the destination has. If
// an object that the newest state needs is missing or has the wrong size, a full backup follows.
// After a failed download, only the download is repeated, and a full backup replaces no older one
// until it is verified.

const (
	// objectsPerPage is the number of names that one request to S3 returns.
	objectsPerPage = 1000
	// While the cluster has no new log entries to back up, the interval between checks of the
	// stored backups is idleChecks times as long.
	idleChecks = 3
	// Listing the stored backups takes at most 1/listShare of the time.
	listShare = 20
)

// checkState is the state of a periodic check on the leader. The check verifies that the current
// data could be restored from the stored backups.
type checkState struct {
	last  time.Time
	sizes map[string]int64 // of the objects that a restore needs, by name
	// listTimes contains the durations of the last two lists.
	listTimes [2]time.Duration
	// lastFullRequest is the time of the last call of requestFull.
	lastFullRequest time.Time
	// pause delays a requested full backup. It grows with repeated requests, so that a storage that
	// keeps losing files does not cause constant full backups.
	pause time.Duration
}

// list lets a new leader continue the backups of its predecessor. It lists the stored backups to
// find the point from which to upload further log entries. If there is no such point, it requests a
// full backup.
func (t *term) list(ctx context.Context) error {
	branches, err := series.ListRecent(ctx, t.Store, t.cluster, math.MaxInt)
	if err != nil {
		return err
	}
	now, err := t.mark(ctx)
	if err != nil {
		return err
	}
	s := branches.Latest()
	t.recallNewer(ctx, s, now.Index)
	t.listed = true
	t.branch = s.Branch
	t.checks = checkState{last: time.Now(), sizes: map[string]int64{}}
	base, verified := s.NewestVerified()
	switch {
	case lacksChanges(t.member, s, now.Index):
		reportNewer(ctx, t.member, t.Store, s, time.Now())
		t.startBranch(branches, t.otherHistory())
		return nil
	case precedesRecovery(t.member, s):
		t.startBranch(branches, errors.New("the cluster was recovered, so its backups continue in a new branch"))
		return nil
	case !s.Empty() && !logContains(t.member, s.Newest()):
		// The cluster may have been rolled back. In the same branch, the retention would then
		// delete the only copy of the lost writes.
		t.startBranch(branches, fmt.Errorf("the log no longer has the entry %d, with which the backups end, "+
			"so they continue in a new branch", s.Newest().Last))
		return nil
	case !verified:
		t.needed = now.Index
		return nil
	}
	t.verified = base
	t.inspection.inherited = base
	t.uploaded, t.logBytes = s.End(base)
	t.linked = logContains(t.member, t.uploaded)
	cause := t.defect(s)
	switch {
	case cause != nil:
		t.revokeChecksum(ctx, cause)
		t.requestFull(cause)
	case !t.linked:
		t.requestFull(fmt.Errorf("the log no longer has the entry %d, after which the backups have a gap", t.uploaded.Last))
	}
	t.publish()
	return nil
}

// checkDue reports whether the leader should check the stored backups before it uploads more log
// entries.
func (t *term) checkDue() bool {
	// A check lists all backup files, which takes one storage request per page. Allow one upload
	// interval per page, so that checks cause about as many requests as uploads.
	period := t.UploadInterval * time.Duration(1+len(t.checks.sizes)/objectsPerPage)
	if applied, _ := t.member.Indexes(); applied == t.uploaded.Last && !t.report.fails(uploading) && !t.report.fails(checking) {
		period *= idleChecks
	}
	// A list of a directory reads all its names, and without a retention their number has no end.
	// A single slow list, as in an outage, delays nothing.
	period = max(period, min(listShare*slices.Min(t.checks.listTimes[:]), t.snapshotAge()))
	return t.complete() && !t.full.running && time.Since(t.checks.last) >= period-t.UploadInterval/2
}

// runCheck calls check and reports its result. A failure does not prevent the next upload.
func (t *term) runCheck(ctx context.Context) {
	began := time.Now()
	err := t.check(ctx)
	if err != nil { // a listing that hangs must leave time for uploads
		t.checks.last = time.Now().Add(time.Since(began))
	}
	t.result(ctx, checking, err)
}

// check lists the stored backups, to verify that the last uploaded state can still be restored. If
// not, it requests a new full backup.
func (t *term) check(ctx context.Context) error {
	began := time.Now()
	branches, err := series.ListRecent(ctx, t.Store, t.cluster, t.branch)
	if err != nil {
		return err
	}
	now, err := t.mark(ctx)
	if err != nil {
		return err
	}
	t.checks.last = began
	t.checks.listTimes = [2]time.Duration{t.checks.listTimes[1], time.Since(began)}
	s := branches.Get(t.branch)
	latest := branches.Latest()
	// Check whether a copy of this cluster has stored backups in the same place. Its backups would
	// form a separate series (a branch) with a higher number; see [series.Branches].
	hasCopy := latest.Branch > t.branch
	// Check whether the copy of this cluster has stopped storing backups here. Only then does this
	// cluster start a new series of backups (a branch). Two running clusters would take turns
	// starting new branches forever.
	copyStopped := hasCopy && time.Since(latest.Newest().To).Abs() > t.maxSilence()
	diverged := diverges(t.member, s, now.Index)
	if diverged {
		reportNewer(ctx, t.member, t.Store, s, time.Now())
	}
	if diverged || copyStopped {
		t.startBranch(branches, t.otherHistory())
		t.result(ctx, sharing, nil)
		return nil
	}
	var shared error
	if hasCopy {
		shared = fmt.Errorf("a copy of this cluster also stores backups in %v; stop the copy, or give it another destination", t.Store)
	}
	if cause := t.defect(s); cause != nil {
		t.revokeChecksum(ctx, cause)
		t.requestFull(cause)
	}
	t.result(ctx, sharing, shared)
	return nil
}

// defect returns an error if a backup file that a restore needs is missing, damaged, or encrypted
// with outdated keys.
func (t *term) defect(s *series.Series) error {
	name := t.verified.Name()
	if !slices.ContainsFunc(s.Fulls, func(o series.Object) bool { return o.Verified && o.Name() == name }) {
		return fmt.Errorf("%v %s full backup %s or its checksum", t.Store, logged.LostFiles, name)
	}
	base, _ := s.NewestVerified()
	chain := s.Chain(base)
	if end := chain[len(chain)-1]; end.Last < t.uploaded.Last {
		return fmt.Errorf("%v %s log entries after index %d", t.Store, logged.LostFiles, end.Last)
	}
	sizes := make(map[string]int64, len(chain))
	for _, o := range chain {
		name := o.Name()
		size, known := t.checks.sizes[name]
		sizeChanged := known && o.Size != size
		if o.Size == 0 || sizeChanged {
			return &damagedError{error: fmt.Errorf("%v/%s is damaged: its size has changed", t.Store, name), object: o}
		}
		if o.Keys != t.keys {
			return errors.New("the recipients for the encryption have changed")
		}
		sizes[name] = o.Size
	}
	// Remember the sizes of the backup files, so that the next call can detect a changed file.
	t.checks.sizes = sizes
	return nil
}

// startBranch makes the leader write all further backups under a new branch number (see
// [series.Branches]), so that a restore never combines backups from two Raft logs that have
// diverged.
func (t *term) startBranch(branches series.Branches, cause error) {
	t.branch = max(t.branch, branches.Latest().Branch) + 1
	t.linked = false
	t.uploaded = series.Object{}
	t.unverified = nil
	t.requestFull(cause)
}

// otherHistory returns the cause of a new branch if the destination has another history.
func (t *term) otherHistory() error {
	return fmt.Errorf("%v has changes that this cluster lacks: the cluster runs with an old copy of its data, "+
		"or such a copy has used the destination", t.Store)
}

// requestFull schedules a full backup. Call it when the stored backups can no longer restore the
// current state. The cause is shown in the member's status.
func (t *term) requestFull(cause error) {
	c := &t.checks
	c.pause = backoff.Next(c.pause, t.firstPause(), t.maxPause())
	if time.Since(c.lastFullRequest) > t.snapshotAge() {
		c.pause = 0
	}
	c.lastFullRequest = time.Now()
	t.verified = series.Object{}
	t.full.failed = series.Object{}
	t.full.sum = nil
	t.full.next = time.Now().Add(c.pause)
	t.needed, _ = t.member.Indexes()
	t.report.incomplete(cause)
	t.publish()
}
