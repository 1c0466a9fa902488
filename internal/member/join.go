package member

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/cluster/bootstrap"
	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/start"
	"github.com/concord-kv/concord/kv"
)

// join adds this new member as a learner to an existing cluster. It sends the request to the
// processes at addrs and to the configured ones. After an error, join can be called again.
func (n *Node) join(ctx context.Context, id memberfile.File, h *peerHandler, addrs ...string) (memberfile.File, error) {
	self := n.memberEntry()
	self.ID = kv.MemberID(id.ID)
	self.Zone = n.cfg.Zone
	self.NeverVote = n.cfg.NeverVote
	var response joinResponse
	var found *bootstrap.Status
	joinAt := func(addr string) (err error) {
		found, err = h.bootstrapper.Load().Ask(ctx, addr)
		if err != nil {
			return err
		}
		if err := n.checkMayJoin(id, found); err != nil {
			return err
		}
		if err := n.checkReleaseAt(ctx, addr); err != nil {
			return err
		}
		return n.callPeer(ctx, addr, joinRequest{Member: self}, &response)
	}
	err := n.callAny(ctx, joinAt, append(addrs, id.RejoinAt...), kv.Unsupported, kv.NotFound)
	if kv.CodeOf(err) == kv.NotFound {
		return id, n.replaceUnusedID(id, err)
	}
	if err == nil && len(response.Recoveries) > 0 {
		err = memberfile.SaveBranches(n.cfg.Hooks.Files, n.cfg.Dir, memberfile.Branches{Recoveries: response.Recoveries})
	}
	if err != nil {
		return id, fmt.Errorf("join the cluster: %w", err)
	}
	id.ClusterID = uint64(response.Cluster)
	id = start.WithOrigin(id, found.Origin)
	id.RejoinAt = nil
	id.JoinOnly = false
	if err := n.saveJoined(id); err != nil {
		return id, err
	}
	h.bootstrapper.Store(nil) // its responses say that this process has no cluster
	n.transport.SetCluster(id.ClusterID)
	n.discovery.setCluster(id.ClusterID)
	n.addPeers(response.Members)
	n.log.Info("joined the cluster as a learner", "cluster", response.Cluster, "members", len(response.Members))
	return id, nil
}

// checkMayJoin returns an error if this member must not join through the process that has sent the
// given status. In an unrelated cluster, a former member would show its clients other data.
func (n *Node) checkMayJoin(id memberfile.File, other *bootstrap.Status) error {
	if other.Cluster() == 0 {
		return errors.New("that process has no cluster")
	}
	own := start.Origin(id)
	if own == 0 || n.cfg.Rejoin || other.Continues(own) {
		return nil
	}
	return fmt.Errorf("that process belongs to cluster %v, but this member comes from cluster %v; start the members that have its data; "+
		"to join the other cluster instead, restart this member with --rejoin (option Rejoin)", kv.ClusterID(other.Cluster()), kv.ClusterID(own))
}

// errNewID makes Open start again.
var errNewID = errors.New("the member has a new ID")

// replaceUnusedID gives this member a new ID, because the cluster has removed the old one before
// the join was complete. This is safe: the member has never run Raft with the old ID, so it has no
// vote and no entries.
func (n *Node) replaceUnusedID(id memberfile.File, cause error) error {
	n.log.Warn("the cluster has removed this member before its join was complete; joining with a new member ID", "error", cause)
	id.ID = membership.RandomID()
	id = start.WithOrigin(id, start.Origin(id))
	id.JoinOnly = true
	if err := memberfile.Save(n.cfg.Hooks.Files, n.cfg.Dir, id); err != nil {
		return err
	}
	return errNewID
}

// callAny makes a call to addrs and then to the configured peer addresses, one after the other. It
// retries until a call succeeds, fails with one of the given error codes, or ctx ends. addrs come
// first, because discovery also lists processes that have left, and each of them costs a timeout.
func (n *Node) callAny(ctx context.Context, call func(addr string) error, addrs []string, final ...kv.Code) error {
	failures := map[string]string{} // the last error of each address
	// An address that is down must not hide the reason that another one has given.
	reasons := func() string { return strings.Join(slices.Sorted(maps.Values(failures)), "; ") }
	for {
		all := slices.Concat(addrs, n.configuredAddrs())
		maps.DeleteFunc(failures, func(addr, _ string) bool { return !slices.Contains(all, addr) })
		for _, addr := range all {
			err := call(addr)
			if err == nil || slices.Contains(final, kv.CodeOf(err)) {
				return err
			}
			if ctx.Err() != nil {
				break
			}
			if text := addr + ": " + err.Error(); failures[addr] != text {
				failures[addr] = text
				n.log.Info("the request to join the cluster has failed; retrying", "address", addr, "error", err)
			}
			if n.cfg.OnWaiting != nil {
				n.cfg.OnWaiting("waiting for the cluster to accept this member: " + reasons())
			}
		}
		select {
		case <-ctx.Done():
			return kv.Errorf(kv.Unavailable, "no other member responded: %w; last error: %v", ctx.Err(), reasons())
		case <-time.After(n.cfg.ElectionTimeout):
		}
	}
}

// claimMembership asks the cluster for this process's member ID and the member list. An operator
// must have added the peer address first.
//
// The cluster gives out each ID only once, so that a member that has lost its disk cannot vote
// twice.
func (n *Node) claimMembership(ctx context.Context, id memberfile.File) (memberfile.File, []kv.Member, error) {
	for {
		n.transport = n.newTransport(id, nil, nil) // for calls only
		self := kv.Member{ID: kv.MemberID(id.ID), Name: n.cfg.Name, PeerAddrs: []string{n.cfg.Peers[n.cfg.Name]}}
		var response membersResponse
		claimAt := func(addr string) error {
			if err := n.checkReleaseAt(ctx, addr); err != nil {
				return err
			}
			return n.callPeer(ctx, addr, claimRequest{Member: self}, &response)
		}
		err := n.callAny(ctx, claimAt, nil, kv.FailedPrecondition, kv.InvalidArgument, kv.Unsupported)
		n.transport = nil
		if err != nil {
			return id, nil, err
		}
		id.ClusterID = uint64(response.Cluster)
		id.Bootstrap = nil
		if id.ClusterID != 0 {
			return id, response.Members, n.saveJoined(id)
		}
		if len(response.Members) != 1 || response.Members[0].ID == 0 {
			return id, nil, kv.Errorf(kv.Internal, "invalid response with %d members to the request for the member ID of %s: "+
				"run the same version on all members", len(response.Members), self.PeerAddrs[0])
		}
		id.ID = uint64(response.Members[0].ID)
		// Save the member ID before claiming it. The cluster gives out each ID only once, so an
		// interrupted join needs the saved ID to continue.
		if err := memberfile.Save(n.cfg.Hooks.Files, n.cfg.Dir, id); err != nil {
			return id, nil, err
		}
	}
}

// findPeers returns a function that repeatedly requests the member list from other members. This is
// necessary only if this member was stopped before it received its first snapshot, because it then
// has no member list.
func (n *Node) findPeers(id memberfile.File) func(context.Context) error {
	return func(ctx context.Context) error {
		for len(n.machine.Members()) == 0 {
			for _, addr := range n.configuredAddrs() {
				if len(n.transport.Peers()) > 0 {
					break
				}
				var response membersResponse
				if err := n.callPeer(ctx, addr, membersRequest{Members: true}, &response); err == nil && uint64(response.Cluster) == id.ClusterID {
					n.addPeers(response.Members)
				}
			}
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(n.cfg.ElectionTimeout):
			}
		}
		return nil
	}
}
