package schedule

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
)

const (
	// readBytes is the size of the log entries that are read at once.
	readBytes = 256 << 10
	// minLogBytes limits the duration of a restore: a full backup starts early if the uploads since the last one
	// are larger than both this size and that backup.
	minLogBytes = 64 << 20
	// maxResults is the number of results of one full backup and one inspection.
	maxResults = 3
)

// term is the work of one leader. A full backup and an inspection run on their own goroutines, so that the
// uploads continue. They return functions through results.
type term struct {
	// Set by lead, then read only.
	*scheduler
	cluster kv.ClusterID
	number  uint64
	results chan func()
	group   sync.WaitGroup

	// Owned by the goroutine of lead.
	listed     bool          // the following fields describe the destination
	verified   series.Object // the newest verified full backup
	uploaded   series.Object // the next upload follows this object
	linked     bool          // the log of the member continues uploaded
	logBytes   int64         // size of the uploads since the start of the last full backup
	needed     uint64        // a full backup at this index or later is necessary to close a gap
	nextUpload time.Time
	full       fullState
	inspecting bool
	nextCheck  time.Time // of the next inspection
}

func (t *term) leads() bool {
	_, number := t.member.Leads()
	return number == t.number
}

func (t *term) receive() {
	for len(t.results) > 0 {
		(<-t.results)()
	}
}

// result reports the result of a task, unless the end of the term caused it.
func (t *term) result(ctx context.Context, task task, err error) {
	if err == nil || ctx.Err() == nil && t.leads() {
		t.report.result(task, err)
	}
}

// step starts the work that is due.
func (t *term) step(ctx context.Context) {
	t.receive()
	startFull := t.listed && t.fullDue()
	// The next snapshot removes the entries before the newest one. A full backup also takes a snapshot.
	_, snapshot := t.member.Indexes()
	urgent := t.linked && (snapshot > t.uploaded.Last || startFull) && !t.report.fails(uploading)
	if urgent || !time.Now().Before(t.nextUpload) {
		t.upload(ctx)
	}
	if t.listed && (startFull || !t.linked && t.fullDue()) {
		t.startFull(ctx)
	}
	if t.listed && !t.inspecting && !time.Now().Before(t.nextCheck) {
		t.startInspection(ctx)
	}
}

func (t *term) upload(ctx context.Context) {
	began, failed := time.Now(), t.report.fails(uploading)
	var err error
	if !t.listed {
		err = t.list(ctx)
	}
	if err == nil && t.linked {
		err = t.uploadLog(ctx)
	}
	if errors.Is(err, wal.ErrCompacted) {
		t.Logger.Warn("the log no longer has the entries for the next upload; a full backup will start a new period", "index", t.uploaded.Last+1)
		t.linked, t.needed, err = false, t.uploaded.Last+1, nil
	}
	t.nextUpload = began.Add(t.UploadInterval - t.tick()/2)
	if err != nil {
		t.nextUpload = time.Now().Add(t.firstPause())
	} else if !t.linked {
		return // only the full backup shows whether the destination works
	} else if failed { // the destination may have lost objects
		t.nextCheck, t.full.next = time.Time{}, time.Time{}
	}
	t.result(ctx, uploading, err)
}

// list finds the end of the objects of earlier leaders.
func (t *term) list(ctx context.Context) error {
	s, err := series.ListRecent(ctx, t.Store, t.cluster)
	if err != nil {
		return err
	}
	now, err := t.mark(ctx)
	if err != nil {
		return err
	}
	newest := s.Newest()
	if newest.Last > now.Index {
		return fmt.Errorf("%v has backups of this cluster up to log index %d, but the cluster is at index %d: "+
			"it runs with an old copy of its data; choose another destination, or restore a backup", t.Store, newest.Last, now.Index)
	}
	t.listed = true
	if t.verified, t.linked = s.NewestVerified(); t.linked {
		t.uploaded, t.logBytes = s.End(t.verified)
		sum := t.entrySum(t.uploaded.Last)
		t.linked = sum == t.uploaded.Sum || sum == 0 || t.uploaded.Sum == 0
	}
	if !t.linked {
		t.needed = now.Index
	}
	t.report.stats.Verified, t.report.stats.Uploaded = t.verified.To, t.uploaded.To
	t.report.publish()
	return nil
}

// entrySum returns the checksum of a log entry, or 0 if the log does not have it.
func (t *term) entrySum(index uint64) uint32 {
	entries, err := t.member.Entries(index, index+1, 0)
	if err != nil {
		return 0
	}
	return series.EntrySum(&entries[0])
}

// uploadLog uploads the entries that were applied since the last upload. An idle cluster rarely uploads
// an object without entries, which shows that the destination works and is complete.
func (t *term) uploadLog(ctx context.Context) error {
	applied, _ := t.member.Indexes()
	if applied == t.uploaded.Last && time.Since(t.uploaded.To).Abs() < t.idleInterval() && !t.report.fails(uploading) {
		return nil
	}
	last, err := t.mark(ctx)
	if err != nil {
		return err
	}
	if !t.leads() { // the log of a follower can contain entries that will be replaced
		return kv.ErrNotLeader
	}
	marks := t.marks.between(t.uploaded.Last, last)
	o := series.Object{
		Cluster: t.cluster, First: t.uploaded.Last + 1, Last: last.Index, Term: t.number, From: marks[0].Time, To: last.Time,
		Sum: t.entrySum(last.Index), Encrypted: len(t.Recipients) > 0,
	}
	var readErr error // the compression and the destination do not wrap errors
	read := func(lo, hi uint64) (entries []wal.Entry, err error) {
		entries, readErr = t.member.Entries(lo, hi, readBytes)
		return entries, readErr
	}
	o.Size, _, err = t.put(ctx, o.Name(), func(w io.Writer) error { return series.WriteLog(w, o, marks, read) })
	if readErr != nil {
		return fmt.Errorf("read the log: %w", readErr)
	}
	if err != nil {
		return err
	}
	t.uploaded, t.report.stats.Uploaded = o, o.To
	t.logBytes += o.Size
	return nil
}

// startInspection deletes expired objects, and checks that no needed object is missing.
func (t *term) startInspection(ctx context.Context) {
	t.inspecting, t.nextCheck = true, time.Now().Add(t.inspectAfter())
	uploaded, complete := t.uploaded.Last, t.linked && t.verified.Last >= t.needed
	t.group.Go(func() {
		s, err := series.List(ctx, t.Store, t.cluster)
		missing := false
		if err == nil {
			base, ok := s.NewestVerified()
			end, _ := s.End(base)
			missing = complete && (!ok || end.Last < uploaded)
			err = t.deleteExpired(ctx, s)
		}
		t.results <- func() {
			if t.inspecting = false; err != nil {
				t.nextCheck = time.Now().Add(t.maxPause())
			}
			if missing {
				t.Logger.Warn("objects are missing in the destination of backups; creating a full backup", "destination", t.Store.String())
				t.needed, t.verified = max(t.needed, uploaded), series.Object{}
			}
			t.result(ctx, deleting, err)
		}
	})
}

func (t *term) deleteExpired(ctx context.Context, s *series.Series) error {
	if t.Retention == nil {
		return nil
	}
	for _, name := range s.Expired(*t.Retention, t.Interval, t.number) {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := t.Store.Delete(ctx, name); err != nil {
			return fmt.Errorf("delete the expired object %s: %w", name, err)
		}
	}
	return nil
}
