package schedule

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/sys/backoff"
)

const (
	// objectsPerPage is the number of names that one request to S3 returns.
	objectsPerPage = 1000
	// idleChecks is the factor by which the time between two checks of the stored backups grows while the cluster has no new log entries.
	idleChecks = 3
	// comparedObjects is the number of recent uploads that diverges compares with the local Raft log, by the checksum of their last
	// entry. One upload is not sufficient, because two diverged logs can both have a term with the same number, and the first entries
	// of these terms are equal.
	comparedObjects = 8
)

// checkState is the state of the leader's periodic checks that the stored backups are sufficient to restore the current state.
type checkState struct {
	last  time.Time
	sizes map[string]int64 // of the objects that a restore needs, by name
	// lastFullRequest is the time of the last call of requestFull, and pause is the time by which that call has delayed the requested full
	// backup. The delay grows, so that a destination that repeatedly loses objects does not cause continuous full backups.
	lastFullRequest time.Time
	pause           time.Duration
}

// list lists the objects in the destination when this member has become the leader. It finds the last object from which the uploads of
// log entries can continue, or requests a full backup if there is no such object.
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
	t.listed = true
	t.branch = s.Branch
	t.checks = checkState{last: time.Now(), sizes: map[string]int64{}}
	base, verified := s.NewestVerified()
	switch {
	case t.diverges(s, now.Index):
		t.startBranch(branches)
		return nil
	case !verified:
		t.needed = now.Index
		return nil
	}
	t.verified = base
	t.inspection.inherited = base
	t.uploaded, t.logBytes = s.End(base)
	t.linked = t.uploaded.Sum != 0 && t.uploaded.Sum == t.entrySum(t.uploaded.Last)
	cause := t.defect(s)
	switch {
	case cause != nil:
		t.revokeChecksum(ctx, cause)
		t.requestFull(cause)
	case !t.linked:
		t.requestFull(fmt.Errorf("the log no longer has the entry %d, with which the backups end", t.uploaded.Last))
	}
	t.publish()
	return nil
}

// checkDue reports whether the leader should check the stored backups before its next upload of log entries. The time between checks grows
// with the number of stored objects, so that the checks cost about two requests per upload on average.
func (t *term) checkDue() bool {
	period := t.UploadInterval * time.Duration(1+len(t.checks.sizes)/objectsPerPage)
	if applied, _ := t.member.Indexes(); applied == t.uploaded.Last && !t.report.fails(uploading) {
		period *= idleChecks
	}
	return t.complete() && !t.full.running && time.Since(t.checks.last) >= period-t.UploadInterval/2
}

// check lists the objects in the backup destination. It requests a full backup if they are not sufficient to restore the state of the last
// upload of log entries.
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
	s := branches.Get(t.branch)
	latest := branches.Latest()
	// A higher branch number means that a copy of this cluster also writes to the destination; see [series.Branches]. While that copy
	// runs, this cluster keeps its branch number. Otherwise the two clusters would take turns at starting new branches forever.
	hasCopy := latest.Branch > t.branch
	copyStopped := hasCopy && time.Since(latest.Newest().To).Abs() > t.maxSilence()
	if t.diverges(s, now.Index) || copyStopped {
		t.startBranch(branches)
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

// diverges reports whether the backups in s contain entries that differ from the local Raft log. committed is the current commit
// index. The caller must read it after it has listed s, so that an object with a higher index cannot come from this log.
func (t *term) diverges(s *series.Series, committed uint64) bool {
	recent := slices.Concat(s.Fulls[max(0, len(s.Fulls)-1):], s.Logs[max(0, len(s.Logs)-comparedObjects):])
	return slices.ContainsFunc(recent, func(o series.Object) bool {
		if o.Last > committed {
			return true
		}
		sum := t.entrySum(o.Last)
		return sum != o.Sum && sum != 0 && o.Sum != 0
	})
}

// defect returns an error if the backup objects in s are not sufficient to restore the state of the last upload of log entries, or if they
// are not encrypted for the current recipients. Otherwise it records the sizes of the objects, so that the next call can detect a change,
// and returns nil.
func (t *term) defect(s *series.Series) error {
	name := t.verified.Name()
	if !slices.ContainsFunc(s.Fulls, func(o series.Object) bool { return o.Verified && o.Name() == name }) {
		return fmt.Errorf("%v has lost the full backup %s or its checksum", t.Store, name)
	}
	base, _ := s.NewestVerified()
	chain := s.Chain(base)
	if end := chain[len(chain)-1]; end.Last < t.uploaded.Last {
		return fmt.Errorf("%v has lost the log entries after index %d", t.Store, end.Last)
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
	t.checks.sizes = sizes
	return nil
}

// startBranch makes the leader write all further backups under a new branch number (see [series.Branches]), so that a restore never
// combines backups from two Raft logs that have diverged.
func (t *term) startBranch(branches series.Branches) {
	t.branch = max(t.branch, branches.Latest().Branch) + 1
	t.linked = false
	t.uploaded = series.Object{}
	t.requestFull(fmt.Errorf("%v has changes that this cluster lacks: the cluster runs with an old copy of its data, "+
		"or such a copy has used the destination", t.Store))
}

// requestFull requests a full backup because the stored backups are not sufficient to restore the current state. It reports the cause in
// the member's status, and clears the times of the last backup and upload there.
func (t *term) requestFull(cause error) {
	c := &t.checks
	c.pause = backoff.Next(c.pause, t.firstPause(), t.maxPause())
	if time.Since(c.lastFullRequest) > t.snapshotAge() {
		c.pause = 0
	}
	c.lastFullRequest = time.Now()
	t.verified = series.Object{}
	t.full.failed = series.Object{}
	t.full.next = time.Now().Add(c.pause)
	t.needed, _ = t.member.Indexes()
	t.report.incomplete(cause)
	t.publish()
}
