package member

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/lifecycle"
	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/kv"
)

// ErrRemoved is the error of a member that has left the cluster or was removed from it.
var ErrRemoved = lifecycle.ErrRemoved

// ErrRemovedWhileAbsent wraps [ErrRemoved]. The next call of Open joins with a new member ID.
var ErrRemovedWhileAbsent = lifecycle.ErrRemovedWhileAbsent

// ErrMajorityLost means that this member has stopped, although the running members need its vote.
var ErrMajorityLost = kv.Errorf(kv.FailedPrecondition,
	"this member has stopped, and the remaining members seem to have no majority without it; keep its data directory")

// Stop is like Close, but returns more errors: an earlier failure of the member, a failed attempt
// to leave the cluster, and [ErrMajorityLost].
func (n *Node) Stop() error {
	err := n.Close()
	return errors.Join(err, n.Err(), n.closing.leaveErr, n.closing.majorityErr)
}

// Close stops the member and releases its resources. It first tries to let a learner replace this
// member as a voter, and to transfer the leadership. Further calls return the result of the first
// call.
func (n *Node) Close() error {
	n.closing.once.Do(func() {
		if n.stopLoops != nil {
			n.closing.leaveErr = n.leaveOnClose()
			n.prepareStop()
			if n.closing.announce != nil {
				n.closing.announce()
			}
			n.stopLoops()
			<-n.done
			n.storeCommitIndex()
		}
		var errs []error
		for i := len(n.closers) - 1; i >= 0; i-- {
			c := n.closers[i]
			if err := c.close(); err != nil {
				errs = append(errs, fmt.Errorf("close %s: %w", c.name, err))
			}
		}
		n.closing.err = errors.Join(errs...)
	})
	return n.closing.err
}

// prepareStop prepares a clean stop while the member's background loops still run. It lets a
// learner replace this member as a voter, transfers the leadership, and finally rewrites damaged
// files from the state in memory. The member stops even if one of these steps fails.
func (n *Node) prepareStop() {
	if n.closing.killed.Load() {
		return
	}
	defer n.closing.repair()
	hadVote := n.CountVoters().HasVote
	handover := n.Depart(writepath.AsCluster(context.Background()), replica.Stopping)
	if hadVote && n.stopCostsMajority(handover) {
		n.closing.majorityErr = ErrMajorityLost
	}
	s := n.replica.Status()
	leadsOtherVoters := s.Role == replica.Leader && len(s.Voters) > 1
	if n.transport == nil || !leadsOtherVoters {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), peercall.Unit(n.cfg.ElectionTimeout)/2)
	defer cancel()
	if err := n.replica.TransferLeader(ctx, 0); err != nil {
		n.log.Info("cannot transfer leadership before this member stops", "error", err)
	}
}

// stopCostsMajority reports whether stopping this voter now would leave the other running members
// without a majority.
func (n *Node) stopCostsMajority(handover membership.Handover) bool {
	if n.hasEnded() || !n.hasConnectedPeer() {
		return false
	}
	c := n.CountVoters()
	if !c.HasVote { // a learner has taken the vote, but the old voters are needed until that change is complete
		ctx, cancel := context.WithTimeout(context.Background(), peercall.Unit(n.cfg.ElectionTimeout)/2)
		defer cancel()
		return handover.TimedOut && n.AwaitChanges(ctx) != nil
	}
	return c.Connected <= c.All/2 || handover.NoMajority
}

func (n *Node) hasConnectedPeer() bool {
	return n.transport != nil && slices.ContainsFunc(n.transport.Peers(), func(p transport.PeerStatus) bool { return p.Connected })
}

func (n *Node) hasEnded() bool {
	select {
	case <-n.done:
		return true
	default:
		return false
	}
}

// Leave implements [kv.ClusterAdmin]. After the member has left the cluster, [Node.Err] returns
// nil. The caller must still call Close.
func (n *Node) Leave(ctx context.Context) error {
	if err := n.Authorize(ctx, kv.ManageCluster); err != nil {
		return err
	}
	if err := n.removal.Leave(ctx, n); err != nil {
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

// leaveOnClose removes this member from the cluster, if it has the option LeaveOnClose. The last
// voter stays, because it keeps the data.
func (n *Node) leaveOnClose() error {
	if !n.cfg.LeaveOnClose || n.closing.killed.Load() || n.hasEnded() {
		return nil
	}
	ctx, cancel := context.WithTimeout(writepath.AsCluster(context.Background()), 3*peercall.Timeout(n.cfg.ElectionTimeout))
	defer cancel()
	err := n.Leave(ctx)
	if err == nil {
		return nil
	}
	if c := n.CountVoters(); c.HasVote && c.All == 1 {
		// This member is the last voter, so wait a moment before stopping. Other members may be
		// leaving right now, and need it to commit and confirm their removal.
		time.Sleep(peercall.Unit(n.cfg.ElectionTimeout))
		n.log.Info("this member is the last voter, so it stays in the cluster; its data directory has the data", "dir", n.cfg.Dir)
		return nil
	}
	n.log.Warn("this member stops, but could not leave the cluster", "error", err)
	return fmt.Errorf("leave the cluster: %w", err)
}

// storeCommitIndex saves the commit index as the last write of a clean shutdown. After a restart,
// the member can then apply all committed membership changes without a leader. A failed write is
// harmless: the member starts as it would after a crash.
func (n *Node) storeCommitIndex() {
	if n.closing.killed.Load() || n.closing.failed != nil {
		return
	}
	if err := n.replica.StoreCommitIndex(); err != nil {
		n.log.Warn("cannot store the commit index before this member stops", "error", err)
	}
}
