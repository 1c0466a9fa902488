package member

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// Backup writes a backup of all acknowledged data to w. Reads and writes continue. The backup is
// complete only if Backup returns nil.
func (n *Node) Backup(ctx context.Context, w io.Writer) error {
	c, start, counted := n.events.Begin(ctx, new(events.Call), observe.OpSnapshot), time.Now(), &countingWriter{w: w}
	err := n.backup(ctx, counted)
	if c != nil {
		c.Bytes = counted.n
		n.events.End(ctx, c, err)
	}
	if f := n.events.Hub.Load().Backup; f != nil {
		f(observe.Backup{Bytes: counted.n, Revision: int64(n.machine.Status().Revision), Duration: time.Since(start), Err: err})
	}
	return err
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

func (n *Node) backup(ctx context.Context, w io.Writer) error {
	if err := n.authorize(ctx, kv.TakeBackup); err != nil {
		return err
	}
	if err := n.barrier(ctx, kv.Strong); err != nil {
		return err
	}
	if _, err := backup.Create(ctx, w, backupSource{n}); err != nil {
		return fmt.Errorf("write backup: %w", mapError(err))
	}
	return nil
}

type backupSource struct{ node *Node }

func (s backupSource) Snapshot(ctx context.Context) (snapshot.Meta, error) {
	return s.node.replica.Snapshot(ctx)
}

func (s backupSource) SendTo(index uint64, w io.Writer) error {
	return s.node.snapshots.SendTo(index, w)
}

// Image returns a view of everything that this member has applied, including history. Image also
// works without a leader, but acknowledged writes can then be missing from the view. The caller
// must close the view soon, because an open view uses memory.
func (n *Node) Image() kv.StoreView {
	view := n.machine.StoreView()
	view.Scratch = n.cfg.Dir
	return view
}
