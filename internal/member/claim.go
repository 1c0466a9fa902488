package member

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/kv"
)

// If an operator manages the members, a new process claims an ID that is already in the member
// list. The entry has no name until then. A second data directory must never get that ID: it would
// vote without the entries that the first one has acknowledged.
//
// The local member list cannot prove that an ID is unused, because it may be outdated. A majority
// can. But a majority may need the new process, as in a cluster that grows from one voter to two.
// The member then counts witnesses: voters that cannot have worked with the ID. If the remaining
// voters are no majority, nothing was committed with that ID. A witness reads its whole log,
// because it can store a claim without having learned or stored that the claim is committed.

// claims contains what this process knows about claims, apart from the member list.
type claims struct {
	mu sync.Mutex
	// observed contains the last time until which a member cannot have worked without this process.
	// Either this process had a leader then, or the member's port has been closed ever since.
	observed map[kv.MemberID]time.Time
	// unrecorded contains the IDs that this process has confirmed without a majority.
	unrecorded []kv.MemberID
}

// isUnclaimed reports whether no process has claimed the entry m of the member list.
func isUnclaimed(m kv.Member) bool { return m.Name == "" }

// confirmClaim handles the request of a new process for the ID of a member that an operator has
// added. This takes two requests. The first response contains the member ID, but no cluster ID. The
// process saves the member ID and sends the second request. confirmClaim then writes the name of
// the process into the member list. Without a majority, the process does that after its start.
func (n *Node) confirmClaim(ctx context.Context, r claimRequest) (membersResponse, error) {
	m := r.Member
	short, cancel := context.WithTimeout(ctx, 2*n.cfg.ElectionTimeout)
	majorityErr := n.path.Barrier(short, kv.Strong)
	cancel()
	if err := n.path.CheckHasData(); err != nil {
		return membersResponse{}, err
	}
	members := n.machine.Members()
	i := slices.IndexFunc(members, func(other kv.Member) bool { return membership.SharesAddr(other, m) })
	if i < 0 && majorityErr != nil { // the member list may be outdated
		return membersResponse{}, majorityErr
	}
	if i < 0 {
		return membersResponse{}, kv.Errorf(kv.FailedPrecondition,
			"no member was added for the peer address %q: add it first ('etcdctl member add')", m.PeerAddrs)
	}
	entry := members[i]
	if isTaken(entry, m) {
		return membersResponse{}, kv.Errorf(kv.FailedPrecondition, "member %v has already been bootstrapped with another data directory: "+
			"if that directory is lost, remove the member and add it again", entry.ID)
	}
	if majorityErr != nil && !n.hasWitnesses(ctx, members, entry.ID, m) {
		return membersResponse{}, kv.Errorf(kv.Unavailable, "cannot tell without a majority whether member %v has run before: "+
			"start the other voters; if they are lost, start one that has data with --force-new-cluster", entry.ID)
	}
	switch {
	case entry.ID != m.ID: // the first request: the process must save this ID
		return membersResponse{Members: []kv.Member{entry}}, nil
	case majorityErr != nil:
		n.claims.addUnrecorded(entry.ID)
	case isUnclaimed(entry):
		if err := n.UpdateMember(ctx, kv.Member{ID: m.ID, Name: m.Name}); err != nil {
			return membersResponse{}, err
		}
	}
	return membersResponse{Cluster: n.machine.Cluster(), Members: members}, nil
}

// isTaken reports whether an entry of the member list belongs to another data directory than that
// of the claimant.
func isTaken(entry, claimant kv.Member) bool {
	if isUnclaimed(entry) {
		return false
	}
	// The claimant repeats its second request if the response was lost. Only a running member
	// publishes its version, and the claimant has never run.
	return entry.ID != claimant.ID || entry.Version != ""
}

// hasWitnesses reports whether every majority of the voters contains a witness that id is unused.
func (n *Node) hasWitnesses(ctx context.Context, members []kv.Member, id kv.MemberID, claimant kv.Member) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*peercall.Unit(n.cfg.ElectionTimeout))
	defer cancel()
	voters := slices.DeleteFunc(slices.Clone(members), func(m kv.Member) bool { return m.Learner })
	// A stopped voter is a witness only if this member is one, has caught up since its start, and
	// has not given the ID to another directory in that voter's absence.
	givenToOther := claimant.ID != id && n.claims.isUnrecorded(id)
	countsStopped := n.path.CaughtUp() && !givenToOther && n.listsAsFree(ctx, kv.Member{ID: n.id}, id, claimant)
	isWitness := func(voter kv.Member) bool {
		switch {
		case voter.ID == id:
			return false
		case countsStopped && n.hasStayedStopped(voter.ID):
			return true
		}
		return n.listsAsFree(ctx, voter, id, claimant)
	}
	var others atomic.Int64
	var group sync.WaitGroup
	for _, voter := range voters {
		group.Go(func() {
			if !isWitness(voter) {
				others.Add(1)
			}
		})
	}
	group.Wait()
	return int(others.Load()) <= len(voters)/2
}

// serveMembers returns the local member list, and its updates in the rest of the log.
func (n *Node) serveMembers(context.Context, membersRequest) (membersResponse, error) {
	if err := n.path.CheckHasData(); err != nil {
		return membersResponse{}, err
	}
	// Read the log first. An entry that is applied meanwhile is then in the list.
	unapplied, err := n.unappliedMemberUpdates()
	if err != nil {
		return membersResponse{}, err
	}
	return membersResponse{Cluster: n.machine.Cluster(), Members: n.machine.Members(), Unapplied: unapplied}, nil
}

func (n *Node) unappliedMemberUpdates() (updates []kv.Member, err error) {
	const batchBytes = 1 << 20
	for next, last := n.replica.Applied()+1, n.wal.LastIndex(); next <= last; {
		entries, err := n.wal.Entries(next, last+1, batchBytes)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			if raftpb.EntryType(e.Type) != raftpb.EntryNormal {
				continue
			}
			commands, err := replica.CommandsOf(e.Data)
			if err != nil {
				return nil, err
			}
			updates = append(updates, memberUpdatesIn(commands)...)
		}
		next += uint64(len(entries))
	}
	return updates, nil
}

func memberUpdatesIn(commands [][]byte) (updates []kv.Member) {
	for _, command := range commands {
		details, _ := machine.DetailsOf(command) // empty for other kinds of commands
		for _, change := range details.Members {
			updates = append(updates, change.Member)
		}
	}
	return updates
}

// listsAsFree reports whether a voter responds, and id is taken neither in its member list nor in
// its log.
func (n *Node) listsAsFree(ctx context.Context, voter kv.Member, id kv.MemberID, claimant kv.Member) bool {
	response, err := n.requestMembers(ctx, voter)
	if err != nil || response.Cluster != n.machine.Cluster() {
		return false
	}
	takesID := func(m kv.Member) bool { return m.ID == id && isTaken(m, claimant) }
	return !slices.ContainsFunc(slices.Concat(response.Members, response.Unapplied), takesID)
}

func (n *Node) requestMembers(ctx context.Context, from kv.Member) (response membersResponse, err error) {
	request := membersRequest{Members: true}
	if from.ID == n.id {
		return n.serveMembers(ctx, request)
	}
	err = n.callPeer(ctx, n.peerAddr(from), request, &response)
	return response, err
}

// hasStayedStopped reports whether the port of a member has been closed ever since this member had
// a leader. Silence is not enough: behind a partition, that member may give out the same ID.
func (n *Node) hasStayedStopped(id kv.MemberID) bool {
	isClosed := slices.ContainsFunc(n.transport.Peers(), func(p transport.PeerStatus) bool {
		return kv.MemberID(p.ID) == id && posix.IsError(p.Err, syscall.ECONNREFUSED)
	})
	n.claims.mu.Lock()
	defer n.claims.mu.Unlock()
	return isClosed && time.Since(n.claims.observed[id]) <= 2*peercall.Unit(n.cfg.ElectionTimeout)
}

// watchStoppedVoters updates n.claims.observed while the member list has an unclaimed entry.
func (n *Node) watchStoppedVoters(ctx context.Context) error {
	for n.cfg.OperatorManaged && ctx.Err() == nil {
		listChanged := n.machine.ConfigChanged()
		leaderChanged := n.replica.Changed()
		members := n.machine.Members()
		var tick <-chan time.Time
		if slices.ContainsFunc(members, isUnclaimed) {
			tick = time.After(peercall.Unit(n.cfg.ElectionTimeout) / 4)
			hasLeader := n.replica.Status().Leader != 0
			for _, m := range members {
				if hasLeader || n.hasStayedStopped(m.ID) {
					n.claims.observe(m.ID)
				}
			}
		}
		select {
		case <-ctx.Done():
		case <-listChanged:
		case <-leaderChanged:
		case <-tick:
		}
	}
	return nil
}

func (c *claims) observe(id kv.MemberID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.observed == nil {
		c.observed = map[kv.MemberID]time.Time{}
	}
	c.observed[id] = time.Now()
}

func (c *claims) addUnrecorded(id kv.MemberID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.Contains(c.unrecorded, id) {
		c.unrecorded = append(c.unrecorded, id)
	}
}

func (c *claims) isUnrecorded(id kv.MemberID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Contains(c.unrecorded, id)
}
