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
	// readBytes limits how many bytes of entries are read at a time while the Raft log is copied to
	// the backup destination.
	readBytes = 256 << 10
	// To keep restores fast, a new full backup starts once the log backups have outgrown the last
	// full backup. They must also exceed minLogBytes.
	minLogBytes = 64 << 20
	// maxResults is the capacity of the channel term.results. It has room for the results of all
	// background tasks: two from a full backup, and one from the task that verifies and deletes old
	// backups.
	maxResults = 3
)

// term is the state of the leader's backups during one Raft term. Only the goroutine of
// [scheduler.lead] may change its fields.
type term struct {
	// Set by lead, then read only.
	*scheduler
	cluster kv.ClusterID
	number  uint64
	// Background tasks must not change this struct directly. They send a function to this channel,
	// and the goroutine that owns the struct runs it.
	results chan func()
	group   sync.WaitGroup

	// Owned by the goroutine of lead.
	listed     bool          // the following fields describe the destination
	branch     int           // of new objects
	verified   series.Object // the newest verified full backup; zero if it is unusable
	uploaded   series.Object // the next upload follows this object
	linked     bool          // the log of the member continues the object uploaded, so the next upload is possible
	logBytes   int64         // size of the uploads since the start of the last full backup
	needed     uint64        // a full backup at this index or later is necessary to close a gap
	nextUpload time.Time
	unverified []unverifiedUpload // oldest first
	full       fullState
	checks     checkState
	inspection inspectionState
}

// complete reports whether the stored backups can restore the cluster up to the last uploaded log
// entry.
func (t *term) complete() bool { return t.verified.Full && t.verified.Last >= t.needed }

// publish updates the times of the last verified backup and the last log upload in the member's
// status. The times advance only while the stored backups are sufficient for a restore.
func (t *term) publish() {
	s := &t.report.stats
	switch {
	case !t.verified.Full || t.report.fails(sharing):
		s.Verified = time.Time{}
		s.Uploaded = time.Time{}
	case t.complete():
		s.Verified = t.verified.To
		s.Uploaded = t.uploaded.To
		if t.verified.Last >= t.uploaded.Last && s.Verified.After(s.Uploaded) {
			s.Uploaded = s.Verified
		}
	}
	t.report.publish()
}

func (t *term) leads() bool {
	_, number := t.member.Leads()
	return number == t.number
}

// receive collects the results of background work, such as a full backup. Each result arrives on
// t.results as a function that updates t.
func (t *term) receive() {
	for len(t.results) > 0 {
		(<-t.results)()
	}
}

// result records the outcome of a backup task in the member's status. It ignores the error of a
// task that may just have been interrupted, by a leader change or a new backup schedule.
func (t *term) result(ctx context.Context, task task, err error) {
	if err == nil || !t.interrupted(ctx, err) {
		t.report.result(task, err)
	}
	t.publish()
}

// interrupted reports whether a backup task that returned err may have been interrupted instead of
// having failed. This is so if ctx has ended, this member is no longer the leader, or the backup
// schedule was replaced.
func (t *term) interrupted(ctx context.Context, err error) bool {
	return ctx.Err() != nil || !t.leads() || errors.Is(err, errReplaced)
}

// step starts the work that is due.
func (t *term) step(ctx context.Context) {
	t.receive()
	defer t.keepLog()
	fullWasDue := t.listed && t.fullDue()
	// Upload log entries early if the Raft log may soon discard them.
	_, snapshot := t.member.Indexes()
	// Check whether compaction may discard log entries before they are uploaded. This can happen if
	// a snapshot already covers them, or if a full backup is about to trigger a snapshot.
	entriesAtRisk := snapshot > t.uploaded.Last || fullWasDue
	urgent := entriesAtRisk && t.linked && !t.report.fails(uploading)
	if urgent || !time.Now().Before(t.nextUpload) {
		t.upload(ctx)
	}
	// Start a full backup only if it was already due before the log upload above, so that pending
	// log entries are uploaded first. Do not wait if the stored backups are insufficient for a
	// restore.
	mayStartFull := fullWasDue || !t.complete()
	if t.listed && mayStartFull && t.fullDue() {
		t.startFull(ctx)
	}
	// After a failed check, it is unknown whether the stored backups are complete and this
	// cluster's own, so none may be deleted.
	checked := t.listed && !t.report.fails(checking)
	if checked && !t.inspection.running && !time.Now().Before(t.inspection.next) {
		t.startInspection(ctx)
	}
}

// keepLog tells the member which log entries the next upload needs. It includes the last uploaded
// entry, because a new term that cannot compare this entry with the backups starts a branch.
func (t *term) keepLog() {
	switch {
	case !t.listed: // the backups can end at any entry
		t.member.KeepLogFrom(1)
	case t.linked:
		t.member.KeepLogFrom(t.uploaded.Last)
	default:
		t.member.KeepLogFrom(0)
	}
}

// upload uploads the new log entries to the backup destination. Before that, it lists and checks
// the stored backups if this is due.
func (t *term) upload(ctx context.Context) {
	began := time.Now()
	failedBefore := t.report.fails(uploading)
	var err error
	if !t.listed {
		err = t.list(ctx)
	} else if t.checkDue() {
		t.runCheck(ctx)
	}
	if err == nil && t.linked {
		t.verifyUploads(ctx)
		err = t.uploadLog(ctx)
	}
	if errors.Is(err, wal.ErrCompacted) {
		t.report.incomplete(fmt.Errorf("the log no longer has the entry %d for the next upload", t.uploaded.Last+1))
		t.linked = false
		t.needed = t.uploaded.Last + 1
		err = nil
	}
	t.nextUpload = began.Add(t.UploadInterval - t.tick()/2)
	switch {
	case err != nil:
		t.nextUpload = time.Now().Add(t.firstPause())
	case !t.linked:
		t.publish()
		return // nothing was uploaded, so only the full backup shows whether the destination works
	case failedBefore: // the destination works again, so the other tasks need not wait
		t.inspection.next = time.Time{}
		t.full.next = time.Time{}
	}
	t.result(ctx, uploading, err)
}

// entrySum returns the checksum of a log entry, or 0 if the log does not have it.
func entrySum(member Member, index uint64) uint32 {
	entries, err := member.Entries(index, index+1, 0)
	if err != nil {
		return 0
	}
	return series.EntrySum(&entries[0])
}

// uploadLog backs up the log entries that were applied since the last upload. If there are none, it
// still makes an empty upload once per idleInterval. The empty upload proves that the backup
// storage works, and that the backup is up to date.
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
	marks := t.marks.following(t.uploaded, last)
	o := series.Object{
		Cluster: t.cluster, Branch: t.branch, First: t.uploaded.Last + 1, Last: last.Index, Term: t.number, From: marks[0].Time, To: last.Time,
		Sum: entrySum(t.member, last.Index), Keys: t.keys,
	}
	var readErr error // the compression and the destination do not wrap errors
	read := func(lo, hi uint64) (entries []wal.Entry, err error) {
		entries, readErr = t.member.Entries(lo, hi, readBytes)
		return entries, readErr
	}
	var sum []byte
	o.Size, sum, err = t.put(ctx, o.Name(), func(w io.Writer) error { return series.WriteLog(w, o, marks, read) })
	if readErr != nil {
		return fmt.Errorf("read the log: %w", readErr)
	}
	if err != nil {
		return err
	}
	err = t.verify(ctx, o.Name(), sum)
	if isLost(err) {
		return err
	}
	if err != nil { // another upload would only store the same entries again
		t.verifyLater(unverifiedUpload{name: o.Name(), last: o.Last, sum: sum})
		t.result(ctx, verifying, err)
	}
	t.uploaded = o
	t.checks.sizes[o.Name()] = o.Size
	t.logBytes += o.Size
	t.publish()
	return nil
}
