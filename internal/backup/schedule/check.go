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
	// idleChecks is the factor by which an idle cluster checks less often.
	idleChecks = 3
	// comparedObjects is the number of recent uploads whose last entries are compared with the log. One is not
	// sufficient, because the first entries of two terms with the same number are equal.
	comparedObjects = 8
)

// checkState describes the checks that the destination can restore the current state.
type checkState struct {
	last  time.Time
	sizes map[string]int64 // of the objects that a restore needs, by name
	// A destination that loses objects again and again must not cause continuous full backups.
	discarded time.Time
	pause     time.Duration
}

// list finds the end of the objects of earlier leaders.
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
	t.listed, t.branch, t.checks = true, s.Branch, checkState{last: time.Now(), sizes: map[string]int64{}}
	base, verified := s.NewestVerified()
	switch {
	case t.diverges(s, now.Index):
		t.startBranch(branches)
		return nil
	case !verified:
		t.needed = now.Index
		return nil
	}
	t.verified, t.inspection.inherited = base, base
	t.uploaded, t.logBytes = s.End(base)
	t.linked = t.uploaded.Sum != 0 && t.uploaded.Sum == t.entrySum(t.uploaded.Last)
	if cause := t.defect(s); cause != nil {
		t.revokeChecksum(ctx, cause)
		t.discard(cause)
	} else if !t.linked {
		t.discard(fmt.Errorf("the log no longer has the entry %d, with which the backups end", t.uploaded.Last))
	}
	t.publish()
	return nil
}

// checkDue limits the checks to about two requests per upload.
func (t *term) checkDue() bool {
	period := t.UploadInterval * time.Duration(1+len(t.checks.sizes)/objectsPerPage)
	if applied, _ := t.member.Indexes(); applied == t.uploaded.Last && !t.report.fails(uploading) {
		period *= idleChecks
	}
	return t.complete() && !t.full.running && time.Since(t.checks.last) >= period-t.UploadInterval/2
}

// check lists the destination, and requests a full backup if a restore would not return the uploaded state.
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
	s, latest := branches.Get(t.branch), branches.Latest()
	// Two running copies keep their branches. Otherwise they would start new ones forever.
	var shared error
	switch {
	case t.diverges(s, now.Index), latest.Branch > t.branch && time.Since(latest.Newest().To).Abs() > t.maxSilence():
		t.startBranch(branches)
	case latest.Branch > t.branch:
		shared = fmt.Errorf("a copy of this cluster also stores backups in %v; stop the copy, or give it another destination", t.Store)
		fallthrough
	default:
		if cause := t.defect(s); cause != nil {
			t.revokeChecksum(ctx, cause)
			t.discard(cause)
		}
	}
	t.result(ctx, sharing, shared)
	return nil
}

// diverges reports whether s contains entries that differ from the log. The index committed was read after the list.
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

// defect returns the reason why s cannot restore the last upload with the current recipients, or nil.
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
		if size, known := t.checks.sizes[name]; o.Size == 0 || known && o.Size != size {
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

func (t *term) startBranch(branches series.Branches) {
	t.branch, t.linked, t.uploaded = max(t.branch, branches.Latest().Branch)+1, false, series.Object{}
	t.discard(fmt.Errorf("%v has changes that this cluster lacks: the cluster runs with an old copy of its data, "+
		"or such a copy has used the destination", t.Store))
}

// discard removes the times from the status, and requests a full backup.
func (t *term) discard(cause error) {
	c := &t.checks
	c.pause = backoff.Next(c.pause, t.firstPause(), t.maxPause())
	if time.Since(c.discarded) > t.snapshotAge() {
		c.pause = 0
	}
	c.discarded = time.Now()
	t.verified, t.full.failed, t.full.next = series.Object{}, series.Object{}, time.Now().Add(c.pause)
	t.needed, _ = t.member.Indexes()
	t.report.incomplete(cause)
	t.publish()
}
