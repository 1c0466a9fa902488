package member

import (
	"context"
	"iter"
	"regexp"
	"slices"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// release is the domain of the pods of one installation of the Helm chart, NAME-headless.NAMESPACE.svc, or "" elsewhere.
//
// A copy of the volumes in another namespace has the IDs, the keys and the stored addresses of the original. A member
// therefore connects only to the pods of its own release. The transport also compares the releases, because a pod of the
// copy can get an IP address that a DNS cache still lists for the original.
type release string

type releaseKey struct{}

// WithRelease makes [Open] confine the member to the pods in domain, unless that is empty. It is no option of package
// concord, because only the Helm chart has these names.
func WithRelease(ctx context.Context, domain string) context.Context {
	return context.WithValue(ctx, releaseKey{}, release(domain))
}

// podHost matches the host name of a pod of any release. Its group is the number of the pod.
var podHost = regexp.MustCompile(`[-a-z0-9]+-(\d+)\.[-a-z0-9]+-headless\.[-a-z0-9]+\.svc\b`)

// ownAddr replaces a pod in an address or URL by the pod of r with the same number.
func (r release) ownAddr(addr string) string {
	if r == "" {
		return addr
	}
	set, _, _ := strings.Cut(string(r), "-headless.")
	return podHost.ReplaceAllString(addr, set+"-${1}."+string(r))
}

// withOwnClientAddrs returns members with the client addresses of r. A member that has not started since its volume was
// copied is still listed with those of the original, to which clients must not fail over.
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

// Follow yields the membership after each change, with the client addresses of this release.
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
