package member

import (
	"context"
	"iter"
	"regexp"
	"slices"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// release identifies one installation of the Helm chart by the DNS domain of its pods, NAME-headless.NAMESPACE.svc. It is
// empty if the member was not installed with the chart.
//
// A copy of the volumes in another namespace has the IDs, the keys and the stored addresses of the original. A member
// therefore connects only to the pods of its own release. The transport also compares the releases, because a pod of the
// copy can get an IP address that a DNS cache still lists for the original.
type release string

type releaseKey struct{}

// WithRelease returns a context with which [Open] starts a member that connects only to the Kubernetes pods in the given DNS
// domain. An empty domain has no effect. Package concord has no option for this, because only the Helm chart uses such
// domains. With a domain, the caller must register a scheduler of backups after Open, unless the member is operator-managed.
func WithRelease(ctx context.Context, domain string) context.Context {
	return context.WithValue(ctx, releaseKey{}, release(domain))
}

// podHost matches the host name of a pod of any Helm release. The capturing group is the ordinal number of the pod.
var podHost = regexp.MustCompile(`[-a-z0-9]+-(\d+)\.[-a-z0-9]+-headless\.[-a-z0-9]+\.svc\b`)

// ownAddr rewrites a pod's address or URL so that it points into the Helm release r. The pod's number is kept: pod 2 of another release
// becomes pod 2 of r.
func (r release) ownAddr(addr string) string {
	if r == "" {
		return addr
	}
	set, _, _ := strings.Cut(string(r), "-headless.")
	return podHost.ReplaceAllString(addr, set+"-${1}."+string(r))
}

// isForeign reports whether addr names a pod of another Helm release than r.
func (r release) isForeign(addr string) bool { return r.ownAddr(addr) != addr }

// isNewCopy reports whether most voters in the member list are pods of another Helm release. A minority does not count, because one
// pod of a copy can start long after the others. The result is false in the chart's mode etcd, which has no scheduled backups.
func (n *Node) isNewCopy() bool {
	if n.cfg.release == "" || n.cfg.OperatorManaged {
		return false
	}
	voters, foreign := 0, 0
	for _, m := range n.machine.Members() {
		if m.Learner {
			continue
		}
		voters++
		if slices.ContainsFunc(m.PeerAddrs, n.cfg.release.isForeign) {
			foreign++
		}
	}
	return foreign > voters/2
}

// withOwnClientAddrs returns a copy of members in which all client addresses name pods of the Helm release r. After the
// volumes were copied from another release, the member list still has the old addresses for each member that has not started
// yet. Clients must not fail over to those addresses, because they belong to the other release.
func (r release) withOwnClientAddrs(members []kv.Member) []kv.Member {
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
	return n.cfg.release.withOwnClientAddrs(members), err
}

// Follow yields the cluster's membership after each change.
//
// In Kubernetes, the data may have been copied from another Helm release, together with that release's client addresses. Follow
// therefore rewrites the client addresses to point to this release.
func (n *Node) Follow(ctx context.Context) iter.Seq[kv.MembershipView] {
	return func(yield func(kv.MembershipView) bool) {
		for view := range n.Reporter.Follow(ctx) {
			view.Members = n.cfg.release.withOwnClientAddrs(view.Members)
			if !yield(view) {
				return
			}
		}
	}
}
