package schedule

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"time"

	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/sys/backoff"
	"github.com/concord-kv/concord/observe"
)

// fullState tracks whether a full backup is running, and when to retry after a failure.
type fullState struct {
	running bool
	// failed is the full backup that the last attempt could not store, or zero. The next attempt
	// reuses its snapshot. Otherwise, each retry to a broken destination would create a new
	// snapshot.
	failed series.Object
	// sum is the checksum of failed if only its download has failed, and otherwise nil. The next
	// attempt then repeats only the download.
	sum   []byte
	pause time.Duration
	next  time.Time // no attempt starts earlier
}

// fullDue reports whether a full backup should start now.
func (t *term) fullDue() bool {
	if t.full.running || time.Now().Before(t.full.next) {
		return false
	}
	hasGap := !t.linked || !t.complete()
	intervalPassed := time.Since(t.verified.To).Abs() >= t.Interval
	uploadsTooLarge := t.logBytes > max(t.verified.Size, minLogBytes)
	return hasGap || intervalPassed || uploadsTooLarge
}

// startFull creates a full backup on another goroutine. If the previous attempt has failed and its
// snapshot is still recent enough, startFull reuses that snapshot.
func (t *term) startFull(ctx context.Context) {
	o := t.full.failed
	sum := t.full.sum
	maxAge := t.snapshotAge()
	if sum != nil { // failed downloads must not make full backups more frequent
		maxAge = t.Interval
	}
	if o.Last < t.needed || time.Since(o.To).Abs() > maxAge {
		o = series.Object{}
		sum = nil
	}
	o.Branch = t.branch
	logBytes := t.logBytes
	t.full.running = true
	t.group.Go(func() {
		began := time.Now()
		o, sum, err := t.createFull(ctx, o, sum)
		if ctx.Err() == nil {
			t.member.BackupEnded(observe.Backup{Bytes: o.Size, Duration: time.Since(began), Err: err})
		}
		t.results <- func() { t.finishFull(ctx, o, sum, logBytes, err) }
	})
}

// finishFull records the success or failure of the full backup o. logBytes is the value that
// t.logBytes had when this backup started.
func (t *term) finishFull(ctx context.Context, o series.Object, sum []byte, logBytes int64, err error) {
	if err != nil {
		pause := backoff.Next(t.full.pause, t.firstPause(), t.maxPause())
		t.full = fullState{failed: o, sum: sum, pause: pause, next: time.Now().Add(pause)}
	} else {
		t.full = fullState{}
		t.verified = o
		t.logBytes -= logBytes
		t.checks.sizes[o.Name()] = o.Size
		// Reset the times of the periodic tasks that check the backup destination and delete
		// expired backups, so that both run right after this full backup.
		t.checks.last = time.Time{}
		t.inspection.next = time.Time{}
		t.Logger.Info("stored and verified a full backup", "destination", t.Store.String(), "object", o.Name(), "bytes", o.Size)
	}
	if t.complete() {
		t.report.result(restoring, nil)
	}
	t.result(ctx, fullBackup, err)
}

// createFull uploads a snapshot as a full backup. For the first attempt, set only o.Branch.
//
// After an error, pass the returned Object to retry with the same snapshot. It is zero if the
// snapshot cannot be reused. Also pass the returned checksum, which is not nil if the backup is
// stored and only has to be read back.
func (t *term) createFull(ctx context.Context, o series.Object, sum []byte) (_ series.Object, _ []byte, err error) {
	if !o.Full {
		o, err = t.takeSnapshot(ctx, o.Branch)
		if err != nil {
			return series.Object{}, nil, fmt.Errorf("take a snapshot: %w", err)
		}
	}
	started := o
	t.results <- func() {
		if !t.linked && started.Last >= t.needed { // the uploads continue while the backup is stored
			t.uploaded = started
			t.linked = true
			t.nextUpload = time.Time{}
		}
	}
	if sum == nil {
		o.Size, sum, err = t.put(ctx, o.Name(), func(w io.Writer) error { return t.member.SendTo(o.Last, w) })
	}
	if _, damaged := errors.AsType[*snapshot.CorruptError](err); damaged || errors.Is(err, snapshot.ErrNotFound) {
		return series.Object{}, nil, err
	}
	if err != nil {
		return o, nil, err
	}
	err = t.verify(ctx, o.Name(), sum)
	if isLost(err) {
		return o, nil, err
	}
	if err != nil {
		return o, sum, err
	}
	// The checksum file marks the backup as verified, so it is written last.
	err = t.Store.Put(ctx, o.Name()+series.ChecksumSuffix, func(w io.Writer) error {
		_, err := fmt.Fprintf(w, "%x  %s\n", sum, path.Base(o.Name())) // the format of sha256sum
		return err
	})
	if err != nil { // the file can exist anyway, and a verified backup must not be written again
		return series.Object{}, nil, fmt.Errorf("store the checksum of %s: %w", o.Name(), err)
	}
	return o, nil, nil
}

func (t *term) takeSnapshot(ctx context.Context, branch int) (o series.Object, err error) {
	began := time.Now()
	meta, err := t.member.Snapshot(ctx)
	if err != nil {
		return o, err
	}
	after, err := t.mark(ctx)
	if err != nil {
		return o, err
	}
	at := t.marks.timeOf(meta.Index, began, after)
	return series.Object{
		Cluster: t.cluster, Branch: branch, Full: true, Last: meta.Index, Term: t.number, From: at, To: at,
		Sum: entrySum(t.member, meta.Index), Keys: t.keys,
	}, nil
}
