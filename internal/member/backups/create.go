package backups

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// Write writes a backup of all acknowledged data to w. ctx identifies the client that requests the
// backup. The member's observers are told the result.
func (h *Host) Write(ctx context.Context, w io.Writer) error {
	c := h.Events.Begin(ctx, new(events.Call), observe.OpSnapshot)
	start := time.Now()
	counted := &countingWriter{w: w}
	err := h.write(ctx, counted)
	if c != nil {
		c.Bytes = counted.n
		h.Events.End(ctx, c, err)
	}
	h.BackupEnded(observe.Backup{Bytes: counted.n, Duration: time.Since(start), Err: err})
	return err
}

func (h *Host) write(ctx context.Context, w io.Writer) error {
	if err := h.Authorize(ctx, kv.TakeBackup); err != nil {
		return err
	}
	if err := h.Path.DataBarrier(ctx, kv.Strong); err != nil {
		return err
	}
	// Build a backup source that reads the snapshot file directly from h.Snapshots. Do not use h
	// itself as the source, because its SendTo method can abort the transfer when the disk is full.
	source := struct {
		*replica.Replica
		*snapshot.Store
	}{Replica: h.Replica, Store: h.Snapshots}
	if _, err := Create(ctx, w, source); err != nil {
		return fmt.Errorf("write backup: %w", writepath.MapError(err))
	}
	return nil
}

type countingWriter struct {
	w io.Writer
	n int64
}

func (c *countingWriter) Write(b []byte) (int, error) {
	n, err := c.w.Write(b)
	c.n += int64(n)
	return n, err
}

// Source is a running member from which a backup is created.
type Source interface {
	// Snapshot returns a snapshot that includes at least all entries that were applied before the
	// call.
	Snapshot(ctx context.Context) (snapshot.Meta, error)
	// SendTo writes the snapshot file with the given log index to w and verifies the file. It
	// returns [snapshot.ErrNotFound] if a newer snapshot has replaced the file.
	SendTo(index uint64, w io.Writer) error
}

// MaxAttempts is the maximum number of attempts to create a backup. An attempt fails if a newer
// snapshot replaces the snapshot file before it is read.
const MaxAttempts = 5

// Create writes a backup of the running member s to w. It needs only a small buffer in memory.
// After an error the written data is not a valid backup.
func Create(ctx context.Context, w io.Writer, s Source) (snapshot.Meta, error) {
	out := &contextWriter{ctx: ctx, w: w}
	for try := 1; ; try++ {
		m, err := s.Snapshot(ctx)
		if err == nil {
			err = s.SendTo(m.Index, out)
		}
		switch {
		case err == nil:
			return m, nil
		case errors.Is(err, snapshot.ErrNotFound) && !out.wroteAny && try < MaxAttempts:
			continue
		}
		return snapshot.Meta{}, fmt.Errorf("create backup: %w", err)
	}
}

type contextWriter struct {
	ctx      context.Context
	w        io.Writer
	wroteAny bool
}

func (w *contextWriter) Write(b []byte) (int, error) {
	if err := w.ctx.Err(); err != nil {
		return 0, context.Cause(w.ctx)
	}
	w.wroteAny = true
	return w.w.Write(b)
}
