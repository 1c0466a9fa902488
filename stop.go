package concord

import "github.com/concord-kv/concord/internal/member"

// ErrMajorityLost is an error of [Node.Stop]. It means that other members still run, but have no majority without the stopped member.
// No data is lost, and the cluster continues when enough voters start again. Keep the data directory, and pause a deployment.
//
// Stop also returns it if a learner has taken the vote, but the cluster has not confirmed in time that this change is stored.
var ErrMajorityLost = member.ErrMajorityLost

// Stop is like [Node.Close], but also reports what the stop means for the cluster. It returns [ErrMajorityLost] if the running members
// need the vote of this one. With [LeaveOnClose], it returns an error if the member could not leave. The result includes
// [Node.Err]. The member is closed in each case.
//
// Stop can be called after Close. While the autopilot is off, Stop does not notice that another voter stops at the same moment.
func (n *Node) Stop() error {
	_ = n.Close() // the member returns this error again
	return n.member.Stop()
}
