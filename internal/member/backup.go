package member

import (
	"context"
	"io"

	"github.com/concord-kv/concord/internal/member/backups"
	"github.com/concord-kv/concord/kv"
)

// Backup writes a backup of all acknowledged data to w. Reads and writes continue. The backup is
// complete only if Backup returns nil.
func (n *Node) Backup(ctx context.Context, w io.Writer) error {
	return n.Backups.Write(ctx, w)
}

func newBackupHost(n *Node) *backups.Host {
	return &backups.Host{
		ID: n.id, Dir: n.cfg.Dir, Machine: n.machine, Replica: n.replica, Log: n.wal, Snapshots: n.snapshots, Events: n.events,
		Authorize: n.authorize, Barrier: n.barrier, MapError: mapError, Overview: n.Overview,
		Propose: func(ctx context.Context, encode func([]byte) []byte) error {
			_, err := n.proposeHeader(ctx, nil, encode)
			return err
		},
		DiskReserve: func() int64 { return max(0, n.maxDiskUse()-n.diskUse()) },
	}
}

// Image returns a view of everything that this member has applied, including history. Image also
// works without a leader, but acknowledged writes can then be missing from the view. The caller
// must close the view soon, because an open view uses memory.
func (n *Node) Image() kv.StoreView {
	view := n.machine.StoreView()
	view.Scratch = n.cfg.Dir
	return view
}
