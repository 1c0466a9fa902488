package member

import (
	"context"
	"errors"
	"fmt"

	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/replica"
)

// Close stops the member and releases its resources. It first tries to let a learner replace this member as a voter, and to transfer the
// leadership. Further calls return the result of the first call.
func (n *Node) Close() error {
	n.closing.once.Do(func() {
		if n.stopLoops != nil {
			n.prepareStop()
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

// prepareStop prepares a clean stop while the member's background loops still run. It lets a learner replace this member as a voter,
// transfers the leadership, and finally rewrites damaged files from the state in memory. The member stops even if one of these steps
// fails.
func (n *Node) prepareStop() {
	if n.closing.killed.Load() {
		return
	}
	defer n.closing.repair()
	n.Depart(asCluster(context.Background()), replica.Stopping)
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

// storeCommitIndex is the last write of a clean stop. With the stored index, the next start applies all committed changes of
// the membership without a leader. A failure loses nothing: the next start is like one after a crash.
func (n *Node) storeCommitIndex() {
	if n.closing.killed.Load() || n.closing.failed != nil {
		return
	}
	if err := n.replica.StoreCommitIndex(); err != nil {
		n.log.Warn("cannot store the commit index before this member stops", "error", err)
	}
}
