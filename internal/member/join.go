package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/kv"
)

// join adds this new member as a learner to an existing cluster. It sends the request to the configured
// processes and to those at addrs. After an error, join can be called again.
func (n *Node) join(ctx context.Context, id memberfile.File, addrs ...string) (memberfile.File, error) {
	self := n.memberEntry()
	self.ID = kv.MemberID(id.ID)
	self.Zone = n.cfg.Zone
	self.NeverVote = n.cfg.NeverVote
	var request any = joinRequest{Member: self}
	if self.NeverVote {
		request = neverVoteRequest{Member: self}
	}
	var response joinResponse
	err := n.callAny(ctx, request, &response, append(addrs, id.RejoinAt...), kv.Unsupported, kv.NotFound)
	if kv.CodeOf(err) == kv.NotFound {
		return id, n.replaceUnusedID(id, err)
	}
	if self.NeverVote && kv.CodeOf(err) == kv.Unsupported {
		return id, kv.Errorf(kv.FailedPrecondition, "cannot join as %s: %v: %w", membership.NeverVoteFeature, err, kv.ErrLevelTooLow)
	}
	if err == nil && len(response.Recoveries) > 0 {
		err = memberfile.SaveBranches(n.cfg.Hooks.Files, n.cfg.Dir, memberfile.Branches{Recoveries: response.Recoveries})
	}
	if err != nil {
		return id, fmt.Errorf("join the cluster: %w", err)
	}
	id.ClusterID = uint64(response.Cluster)
	id.Bootstrap = nil
	id.RejoinAt = nil
	id.JoinOnly = false
	if err := n.saveJoined(id); err != nil {
		return id, err
	}
	n.transport.SetCluster(id.ClusterID)
	n.discovery.setCluster(id.ClusterID)
	n.addPeers(response.Members)
	n.log.Info("joined the cluster as a learner", "cluster", response.Cluster, "members", len(response.Members))
	return id, nil
}

// errNewID makes Open start again.
var errNewID = errors.New("the member has a new ID")

// replaceUnusedID gives this member a new ID, because the cluster has removed the old one before the join was complete.
// This is safe: the member has never run Raft with the old ID, so it has no vote and no entries.
func (n *Node) replaceUnusedID(id memberfile.File, cause error) error {
	n.log.Warn("the cluster has removed this member before its join was complete; joining with a new member ID", "error", cause)
	id.ID = membership.RandomID()
	id.Bootstrap = nil
	id.JoinOnly = true
	if err := memberfile.Save(n.cfg.Hooks.Files, n.cfg.Dir, id); err != nil {
		return err
	}
	return errNewID
}

// callAny sends a request to the configured peer addresses and to addrs, one after the other. It
// retries until a request succeeds or ctx ends. It also stops at an error whose code is listed in
// the parameter final.
func (n *Node) callAny(ctx context.Context, request, response any, addrs []string, final ...kv.Code) error {
	logged := map[string]string{} // the last error of each address
	for {
		var err error
		for _, addr := range append(n.configuredAddrs(), addrs...) {
			err = n.callPeer(ctx, addr, request, response)
			if err == nil || slices.Contains(final, kv.CodeOf(err)) {
				return err
			}
			if text := err.Error(); logged[addr] != text {
				logged[addr] = text
				n.log.Info("the request to join the cluster has failed; retrying", "address", addr, "error", err)
			}
			if n.cfg.OnWaiting != nil {
				n.cfg.OnWaiting(fmt.Sprintf("waiting for the cluster to accept this member: %s: %v", addr, err))
			}
		}
		select {
		case <-ctx.Done():
			return kv.Errorf(kv.Unavailable, "no other member responded: %w; last error: %v", ctx.Err(), err)
		case <-time.After(n.cfg.ElectionTimeout):
		}
	}
}

// admitMember adds a new member as a learner. If an existing member has the same address:
//   - It is replaced if it was added but never started.
//   - It is replaced if it is a learner with the same name, because it cannot be running any more.
//   - It is removed if it is an absent learner or a dead voter, because it would block its replacement.
//   - If it is a voter with the same name, it remains until the autopilot promotes the new member.
func (n *Node) admitMember(ctx context.Context, r joinRequest) (membersResponse, error) {
	m := r.Member
	n.endConflict(m)
	// Record a voter that has lost its data before the barrier. The barrier fails without a majority, and the status must
	// then explain why the majority is lost.
	for _, other := range n.machine.Members() {
		takesItsPlace := other.ID != m.ID && other.Name == m.Name && membership.SharesAddr(other, m)
		if takesItsPlace && !other.Learner {
			n.RecordEmptyStart(other)
		}
	}
	if err := cmp.Or(n.conflictError(), n.barrier(ctx, kv.Strong)); err != nil {
		return membersResponse{}, err
	}
	if n.machine.Removed(m.ID) {
		return membersResponse{}, kv.Errorf(kv.NotFound, "member ID %v was removed, and cannot be used again: %w", m.ID, kv.ErrMemberNotFound)
	}
	m, err := n.NewEntry(m)
	if err != nil {
		return membersResponse{}, err
	}
	if changes := n.admissionChanges(m); len(changes) > 0 {
		if err := n.ChangeMembers(ctx, changes...); err != nil {
			return membersResponse{}, err
		}
	}
	if err := n.barrier(ctx, kv.Strong); err != nil {
		return membersResponse{}, err
	}
	return membersResponse{Cluster: n.machine.Cluster(), Members: n.machine.Members()}, nil
}

// admissionChanges returns the changes of the member list that admit m, by the rules of admitMember.
func (n *Node) admissionChanges(m kv.Member) []machine.MemberChange {
	changes := []machine.MemberChange{{Op: machine.AddMember, Member: m}}
	settings := n.machine.Settings()
	for _, other := range n.machine.Members() {
		if other.ID == m.ID {
			changes = nil // the response to an earlier request was lost
			continue
		}
		if !membership.SharesAddr(other, m) {
			continue
		}
		neverStarted := other.Name == ""
		isFormerLearner := other.Name == m.Name && other.Learner
		mayReplaceDead := other.Name != m.Name && !m.NeverVote && settings.Autopilot
		switch {
		case neverStarted, isFormerLearner:
			changes = slices.Insert(changes, 0, machine.MemberChange{Op: machine.RemoveMember, Member: kv.Member{ID: other.ID}})
		case other.Learner && n.IsAbsent(other.ID, n.cfg.ElectionTimeout),
			mayReplaceDead && n.IsAbsent(other.ID, settings.DeadAfter):
			changes = slices.Insert(changes, 0, n.machine.AbsentRemoval(other.ID))
		}
	}
	return changes
}

// claimMembership asks the cluster for the ID of the member that an operator has added with the
// peer address of this process. It also returns all members.
//
// This process saves the ID before the cluster marks the ID as used, so an interrupted request can
// be repeated. A process that has lost its disk cannot get the same ID again, because it no longer
// knows how it has voted in Raft elections.
func (n *Node) claimMembership(ctx context.Context, id memberfile.File) (memberfile.File, []kv.Member, error) {
	for {
		n.transport = n.newTransport(id, nil, nil) // for calls only
		self := kv.Member{ID: kv.MemberID(id.ID), Name: n.cfg.Name, PeerAddrs: []string{n.cfg.Peers[n.cfg.Name]}}
		var response membersResponse
		err := n.callAny(ctx, claimRequest{Member: self}, &response, nil, kv.FailedPrecondition, kv.InvalidArgument, kv.Unsupported)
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
		if err := memberfile.Save(n.cfg.Hooks.Files, n.cfg.Dir, id); err != nil {
			return id, nil, err
		}
	}
}

// confirmClaim answers a process that claims the ID of an added member. The first response contains this ID
// and no cluster ID; the process saves the ID and sends a second request. Then the member gets the name of
// the process, so that no other process can claim the ID.
//
// If a majority needs the new process, for example after a cluster of one member has added a second voter,
// the name cannot change yet. The process then sets its name after its start.
func (n *Node) confirmClaim(ctx context.Context, r claimRequest) (membersResponse, error) {
	m := r.Member
	hasID := func(other kv.Member) bool { return other.ID == m.ID }
	majority := false
	if slices.ContainsFunc(n.machine.Members(), hasID) {
		short, cancel := context.WithTimeout(ctx, min(2*n.cfg.ElectionTimeout, peercall.Timeout(n.cfg.ElectionTimeout)/2))
		majority = n.barrier(short, kv.Strong) == nil
		cancel()
	}
	members := n.machine.Members()
	if !slices.ContainsFunc(members, func(other kv.Member) bool { return membership.SharesAddr(other, m) }) {
		// This member may have an outdated member list.
		if err := n.barrier(ctx, kv.Strong); err != nil {
			return membersResponse{}, err
		}
		members = n.machine.Members()
	}
	for _, other := range members {
		switch {
		case !membership.SharesAddr(other, m):
			continue
		case hasID(other) && other.Name == "" && majority:
			if err := n.UpdateMember(ctx, kv.Member{ID: m.ID, Name: m.Name}); err != nil {
				return membersResponse{}, err
			}
		case hasID(other): // the process owns the ID already, or sets its name after its start
		case other.Name == "": // the first request: the process must save this ID
			return membersResponse{Members: []kv.Member{other}}, nil
		default:
			return membersResponse{}, kv.Errorf(kv.FailedPrecondition, "member %v has already been bootstrapped with another data directory: "+
				"if that directory is lost, remove the member and add it again", other.ID)
		}
		return membersResponse{Cluster: n.machine.Cluster(), Members: members}, nil
	}
	return membersResponse{}, kv.Errorf(kv.FailedPrecondition,
		"no member was added for the peer address %q: add it first ('etcdctl member add')", m.PeerAddrs)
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

// serveJoin admits a member. The response also contains the recoveries that have led to this history.
func (n *Node) serveJoin(ctx context.Context, r joinRequest) (joinResponse, error) {
	members, err := n.admitMember(ctx, r)
	return joinResponse{membersResponse: members, Recoveries: n.histories.Recoveries()}, err
}
