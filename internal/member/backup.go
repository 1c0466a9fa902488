package member

import (
	"context"
	"io"

	"github.com/concord-kv/concord/kv"
)

// Backup writes a backup of all acknowledged data to w. Reads and writes continue. The backup is
// complete only if Backup returns nil.
func (n *Node) Backup(ctx context.Context, w io.Writer) error {
	return n.Backups.Write(ctx, w)
}

// Image returns a view of everything that this member has applied, including history. Image also
// works without a leader, but acknowledged writes can then be missing from the view. The caller
// must close the view soon, because an open view uses memory.
func (n *Node) Image() kv.StoreView {
	view := n.machine.StoreView()
	view.Scratch = n.cfg.Dir
	return view
}
