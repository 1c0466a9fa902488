package member

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/kv"
)

// ErrRemoved is the error of a member that has left the cluster or was removed from it.
var ErrRemoved = kv.Errorf(kv.FailedPrecondition, "this member was permanently removed from the cluster")

// endWhenRemoved returns an error when this member has been removed. A removed member may never receive the
// log entry about its removal. It then detects the removal when other members reject its connections.
func (n *Node) endWhenRemoved(ctx context.Context) error {
	away := absence{node: n}
	for {
		changed := n.replica.Changed()
		away.observe(time.Now(), away.inContact())
		switch {
		case !n.machine.Removed(n.id) && len(away.rejections()) == 0:
		case n.cfg.OperatorManaged:
			return kv.Errorf(kv.FailedPrecondition, "%w; the old data directory of this member cannot be used any more: "+
				"to add the member again, start it with an empty data directory", ErrRemoved)
		default:
			if err := away.end(ctx); err != nil {
				return err
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-time.After(n.cfg.ElectionTimeout):
		}
	}
}

func (n *Node) removedError() error {
	next := "start it with --rejoin: it renames its data directory and joins with a new member ID"
	if n.cfg.Cluster.Name != "" {
		next = "if it is started again, it renames its data directory and joins with a new member ID"
	}
	return kv.Errorf(kv.FailedPrecondition, "%w; %s", ErrRemoved, next)
}

// Leave implements [kv.ClusterAdmin]. After the member has left the cluster, [Node.Err] returns
// nil. The caller must still call Close.
func (n *Node) Leave(ctx context.Context) error {
	if err := n.Authorize(ctx, kv.ManageCluster); err != nil {
		return err
	}
	n.closing.left.Store(true) // from now on, being removed is not a failure
	if err := n.retire(ctx); err != nil {
		n.closing.left.Store(false)
		n.replica.SetDeparture(replica.Staying)
		return err
	}
	n.log.Info("left the cluster", "id", n.id, "cluster", n.machine.Cluster())
	n.stopLoops()
	<-n.done
	if err := n.updateMemberFile(func(f *memberfile.File) { f.Left = true }); err != nil {
		return fmt.Errorf("the member has left the cluster, but this could not be saved in its data directory: %w", err)
	}
	return nil
}

// retire hands over the vote, and removes this member. Other members that leave at the same time make attempts fail.
func (n *Node) retire(ctx context.Context) error {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, 6*peercall.Timeout(n.cfg.ElectionTimeout))
		defer cancel()
	}
	for {
		unfinished := n.Depart(ctx, replica.Leaving)
		err := kv.Retire(ctx, n, n.id)
		// The response to an earlier request may have been lost.
		if err == nil || errors.Is(err, kv.ErrMemberNotFound) || n.machine.Removed(n.id) || n.savedMemberFile().Left {
			return nil
		}
		if code := kv.CodeOf(err); code != kv.Unavailable && code != kv.Internal && !unfinished || n.replica.Status().Leaderless {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-n.done:
			if n.savedMemberFile().Left {
				return nil
			}
			return err
		case <-time.After(n.cfg.Heartbeat):
		}
	}
}
