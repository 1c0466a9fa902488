package concord

import "github.com/concord-kv/concord/internal/member"

// ErrMajorityLost means that the members still running after [Node.Stop] have no majority. No data
// is lost. The cluster continues when enough voters restart. Keep the data directory, and pause any
// deployment in progress.
//
// Stop also returns this error if a learner was promoted to replace this voter, but the cluster did
// not confirm the change in time.
var ErrMajorityLost = member.ErrMajorityLost

// Stop is like [Node.Close], but also reports what the stop means for the cluster. It returns
// [ErrMajorityLost] if the running members need the vote of this one. With [LeaveOnClose], it
// returns an error if the member could not leave. The result includes [Node.Err]. The member is
// closed in each case.
//
// Stop can be called after Close. While the autopilot is off, Stop does not notice that another
// voter stops at the same moment.
func (n *Node) Stop() error {
	_ = n.Close() // the member returns this error again
	return n.member.Stop()
}
