package member

import (
	"context"
	"iter"
	"regexp"
	"slices"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// Release identifies one installation of the Helm chart by the DNS domain of its pods,
// NAME-headless.NAMESPACE.svc. It is empty if the member was not installed with the chart.
//
// A copy of the volumes in another namespace has the IDs, the keys and the stored addresses of the
// original. A member therefore connects only to the pods of its own release. The transport also
// compares the releases, because a pod of the copy can get an IP address that a DNS cache still
// lists for the original.
type Release string

// podHost matches the host name of a pod of any Helm release. The capturing group is the ordinal
// number of the pod.
var podHost = regexp.MustCompile(`[-a-z0-9]+-(\d+)\.[-a-z0-9]+-headless\.[-a-z0-9]+\.svc\b`)

// ownAddr rewrites a pod's address or URL so that it points into the Helm release r. The pod's
// number is kept: pod 2 of another release becomes pod 2 of r.
func (r Release) ownAddr(addr string) string {
	if r == "" {
		return addr
	}
	set, _, _ := strings.Cut(string(r), "-headless.")
	return podHost.ReplaceAllString(addr, set+"-${1}."+string(r))
}

// isForeign reports whether addr names a pod of another Helm release than r.
func (r Release) isForeign(addr string) bool { return r.ownAddr(addr) != addr }

// isNewCopy reports whether this cluster was just cloned from the volumes of another Helm release,
// and must pause its scheduled backups.
func (n *Node) isNewCopy() bool {
	// With OperatorManaged (the Helm chart's "etcd" mode), there are no scheduled backups to pause.
	if n.cfg.Host.Release == "" || n.cfg.OperatorManaged {
		return false
	}
	voters, foreign := 0, 0
	for _, m := range n.machine.Members() {
		if m.Learner {
			continue
		}
		voters++
		if slices.ContainsFunc(m.PeerAddrs, n.cfg.Host.Release.isForeign) {
			foreign++
		}
	}
	// Treat the cluster as a new clone if most voters still have addresses of another Helm release.
	// An older clone can still have a few such voters, because some pods start late.
	return foreign > voters/2
}

// withOwnClientAddrs returns a copy of the member list whose client addresses all point to pods of
// the Helm release r. This matters in a cluster that was cloned from the volumes of another
// release. Members that have not started yet are still listed with their old addresses. These would
// lead clients to the original cluster.
func (r Release) withOwnClientAddrs(members []kv.Member) []kv.Member {
	members = slices.Clone(members)
	for i := range members {
		addrs := slices.Clone(members[i].ClientAddrs)
		for k, addr := range addrs {
			addrs[k] = r.ownAddr(addr)
		}
		members[i].ClientAddrs = addrs
	}
	return members
}

// Members returns the member list, with linearizable consistency.
func (n *Node) Members(ctx context.Context) ([]kv.Member, error) {
	members, err := n.Membership.Members(ctx)
	return n.cfg.Host.Release.withOwnClientAddrs(members), err
}

// Follow yields the cluster's membership after each change.
//
// In Kubernetes, Follow rewrites the client addresses to point to the pods of this Helm release. If
// the cluster was cloned from another release, the stored addresses could lead clients to the
// original cluster.
func (n *Node) Follow(ctx context.Context) iter.Seq[kv.MembershipView] {
	return func(yield func(kv.MembershipView) bool) {
		for view := range n.Reporter.Follow(ctx) {
			view.Members = n.cfg.Host.Release.withOwnClientAddrs(view.Members)
			if !yield(view) {
				return
			}
		}
	}
}
