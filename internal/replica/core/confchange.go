package core

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/cluster/channel"
	"github.com/concord-kv/concord/internal/replica/detector"
)

// This file handles a configuration change from the request until the leader has appended the
// change to its log.

// localChange identifies a configuration change that was requested on this member. term is the term
// of the leader that the request was sent to.
type localChange struct {
	id, term uint64
}

// changeProposal is a configuration change that the leader has accepted.
type changeProposal struct {
	from, incarnation, id uint64
	change                *raftpb.ConfChangeV2 // its context is that of ConfChange
	stepped               bool                 // raft has received it
	acceptedAt            int64
	// Before the leader proposes the change, it tests the new voters: it appends an empty entry,
	// and waits until a majority of them has stored that entry.
	testProposed bool   // the leader has proposed this entry
	testIndex    uint64 // the first index that the leader has appended since acceptedAt, or 0
}

func (c *Core) requestChange(id uint64, change *ConfChange) {
	types := [...]raftpb.ConfChangeType{
		AddVoter: raftpb.ConfChangeAddNode, AddLearner: raftpb.ConfChangeAddLearnerNode, RemoveMember: raftpb.ConfChangeRemoveNode,
	}
	cc := &raftpb.ConfChangeV2{Context: change.Context}
	for _, m := range change.Members {
		if int(m.Kind) >= len(types) || isReservedID(m.ID) {
			c.respond(ResponseConfChange, id, ErrInvalidChange)
			return
		}
		cc.Changes = append(cc.Changes, &raftpb.ConfChangeSingle{Type: types[m.Kind].Enum(), NodeId: new(m.ID)})
	}
	if len(cc.Changes) == 0 { // raft would interpret an empty list as leaving a joint configuration
		cc.Changes = []*raftpb.ConfChangeSingle{{Type: raftpb.ConfChangeUpdateNode.Enum(), NodeId: new(c.id)}}
	}
	c.observeRaft()
	switch {
	case change.Term != 0 && !c.leadsTerm(change.Term):
		c.respond(ResponseConfChange, id, ErrNotLeader)
	case c.state.Leader == raft.None:
		c.respond(ResponseConfChange, id, ErrNoLeader)
	case c.isLeader():
		c.conf.local = append(c.conf.local, localChange{id: id, term: c.state.Term})
		c.acceptChange(&changeProposal{from: c.id, incarnation: c.incarnation, id: id, change: cc})
	default:
		data, err := proto.Marshal(cc)
		if err != nil {
			c.respond(ResponseConfChange, id, fmt.Errorf("%w: %w", ErrInvalidChange, err))
			return
		}
		c.conf.local = append(c.conf.local, localChange{id: id, term: c.state.Term})
		m := changeMessage{term: c.state.Term, incarnation: c.incarnation, id: id, change: data}
		c.sendPayload(c.state.Leader, channel.Append, m.encode())
	}
}

func (c *Core) receiveChange(from uint64, m changeMessage) error {
	if !c.leadsTerm(m.term) {
		return nil
	}
	cc := &raftpb.ConfChangeV2{}
	if err := proto.Unmarshal(m.change, cc); err != nil {
		return fmt.Errorf("%w: %w", errInvalidMessage, err)
	}
	if len(cc.GetChanges()) == 0 || cc.GetTransition() != raftpb.ConfChangeTransitionAuto {
		return fmt.Errorf("%w: configuration change without members", errInvalidMessage)
	}
	for _, s := range cc.GetChanges() {
		if isReservedID(s.GetNodeId()) {
			return fmt.Errorf("%w: configuration change with the reserved member ID %x", errInvalidMessage, s.GetNodeId())
		}
	}
	c.acceptChange(&changeProposal{from: from, incarnation: m.incarnation, id: m.id, change: cc})
	return nil
}

// changeErrors contains the reasons for which a leader rejects a configuration change.
// The leader's message to the follower contains the index of the reason in this array.
var changeErrors = [...]error{1: ErrChangePending, 2: ErrLearnerNotReady, 3: ErrInvalidChange, 4: ErrNotLeader}

// defaultReason is the index of ErrInvalidChange in changeErrors. The leader sends this index when
// it rejects a configuration change with an error that is not in that list.
const defaultReason = 3

func (c *Core) receiveChangeRejected(m changeRejectedMessage) error {
	if m.reason == 0 || int(m.reason) >= len(changeErrors) {
		return fmt.Errorf("%w: unknown reason %d", errInvalidMessage, m.reason)
	}
	if m.incarnation == c.incarnation {
		c.failLocalChange(m.id, changeErrors[m.reason])
	}
	return nil
}

func (c *Core) failLocalChange(id uint64, err error) {
	n := len(c.conf.local)
	c.conf.local = slices.DeleteFunc(c.conf.local, func(l localChange) bool { return l.id == id })
	if len(c.conf.local) < n {
		c.respond(ResponseConfChange, id, err)
	}
}

// localChangesApplied removes the applied configuration changes from this member's pending list.
// Pass the term of the last applied entry.
func (c *Core) localChangesApplied(ids []uint64, term uint64) {
	c.conf.local = slices.DeleteFunc(c.conf.local, func(l localChange) bool {
		applied := slices.Contains(ids, l.id)
		// Fail a pending configuration change from an earlier term, because it can no longer be
		// committed.
		if !applied && l.term < term {
			c.respond(ResponseConfChange, l.id, ErrLeaderChanged)
		}
		return applied || l.term < term
	})
}

func (c *Core) acceptChange(p *changeProposal) {
	if err := c.checkProposal(p); err != nil {
		c.rejectChange(p, err)
		return
	}
	p.acceptedAt = c.runTime()
	c.conf.proposal = p
}

// changePending reports whether this leader must reject a new configuration change for now.
func (c *Core) changePending() bool {
	awaitsApply := c.state.Applied < c.conf.lastChange // raft accepts no new change until that entry is applied
	inProgress := c.conf.proposal != nil || awaitsApply || c.conf.isJoint()
	return inProgress || c.conf.transferring
}

func (c *Core) checkProposal(p *changeProposal) error {
	if c.changePending() {
		return ErrChangePending
	}
	for _, s := range p.change.GetChanges() {
		promotes := s.GetType() == raftpb.ConfChangeAddNode && slices.Contains(c.conf.state.GetLearners(), s.GetNodeId())
		if promotes && !c.learnerReady(s.GetNodeId()) {
			return ErrLearnerNotReady
		}
	}
	if err := checkChange(c.conf.state, p.change); err != nil {
		return err
	}
	if c.options.UncheckedRemovals {
		return nil
	}
	return c.checkMajorityAfter(p.change)
}

// votersAfter returns the voters after cc, and whether cc removes or demotes a voter.
func (c *Core) votersAfter(cc *raftpb.ConfChangeV2) (voters []uint64, takesVote bool) {
	voters = slices.Clone(c.conf.state.GetVoters())
	for _, s := range cc.GetChanges() {
		at := slices.Index(voters, s.GetNodeId())
		switch s.GetType() {
		case raftpb.ConfChangeAddNode:
			if at < 0 {
				voters = append(voters, s.GetNodeId())
			}
		case raftpb.ConfChangeRemoveNode, raftpb.ConfChangeAddLearnerNode:
			if at >= 0 {
				voters = slices.Delete(voters, at, at+1)
				takesVote = true
			}
		}
	}
	return voters, takesVote
}

// isConfirmed reports whether a majority of the future voters has stored a test entry. This shows
// that the cluster could still commit after the configuration change.
func (c *Core) isConfirmed(p *changeProposal) bool {
	voters, _ := c.votersAfter(p.change)
	if c.options.UncheckedRemovals || slices.Equal(voters, c.conf.state.GetVoters()) {
		return true
	}
	// Propose an empty entry, because only a new write reveals a disk or connection that has just
	// failed.
	if !p.testProposed {
		p.testProposed = c.node.Propose(nil) == nil
	}
	// Count the future voters that are missing the empty entry proposed above. Members that this
	// change adds have no log yet, and are not counted.
	missing := 0
	c.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if slices.Contains(voters, id) && pr.Match < p.testIndex {
			missing++
		}
	})
	return p.testIndex != 0 && len(voters)-missing > len(voters)/2
}

// checkMajorityAfter rejects the removal or demotion of a voter if no working majority would
// remain. The cluster could then commit nothing, not even a change that undoes cc. Raft itself has
// no such check.
//
// The check must run on the leader, because the requesting member may not know of concurrent
// membership changes.
func (c *Core) checkMajorityAfter(cc *raftpb.ConfChangeV2) error {
	voters, takesVote := c.votersAfter(cc)
	if !takesVote {
		return nil
	}
	d := c.detector
	majorityStores := len(filter(voters, d.StoresInTime)) > len(voters)/2
	// The margin is the number of healthy voters beyond a majority, and must be at least 0 after
	// the change. If it is negative already, it just must not fall further, because a repair can
	// take several changes.
	requiredMargin := min(0, d.Margin(c.conf.state.GetVoters()))
	if majorityStores && d.Margin(voters) >= requiredMargin {
		return nil
	}
	// If a majority of the voters seems to be running, tell the caller to retry. They may not count
	// as healthy yet because they are still testing their connections after a start or an election.
	present := filter(voters, d.IsPresent)
	if len(present) > len(voters)/2 {
		return ErrChangePending
	}
	return fmt.Errorf("%w: only %d of the %d remaining voters respond", ErrInvalidChange, len(present), len(voters))
}

func (c *Core) rejectChange(p *changeProposal, err error) {
	if p.from == c.id {
		c.failLocalChange(p.id, err)
		return
	}
	m := changeRejectedMessage{term: c.state.Term, incarnation: p.incarnation, id: p.id, reason: defaultReason}
	for i, known := range changeErrors {
		if known == err {
			m.reason = uint8(i)
		}
	}
	c.sendPayload(p.from, channel.Append, m.encode())
}

func (c *Core) failPendingChange(err error) {
	if p := c.conf.proposal; p != nil {
		c.conf.proposal = nil
		c.rejectChange(p, err)
	}
}

func (c *Core) proposeChange() {
	p := c.conf.proposal
	if p == nil || p.stepped {
		return
	}
	if !c.isLeader() {
		c.failPendingChange(ErrNotLeader)
		return
	}
	if !c.isConfirmed(p) {
		if !c.detector.Within(detector.WorkLimit, p.acceptedAt) {
			c.failPendingChange(ErrChangePending)
		}
		return
	}
	cc := &raftpb.ConfChangeV2{Changes: p.change.GetChanges()}
	c.clock.logged = c.clock.time(c.now)
	cc.Context = appendChange(nil, encodedChange{
		time: c.clock.logged, wall: c.wall, origin: p.from, incarnation: p.incarnation, id: p.id, context: p.change.GetContext(),
	})
	if c.node.ProposeConfChange(cc) != nil {
		c.failPendingChange(ErrChangePending)
		return
	}
	p.stepped = true
}

// retryLeaveJoint keeps an idle leader from getting stuck in a joint configuration. This can happen
// because raft drops its proposal to leave that configuration during a leadership transfer.
func (c *Core) retryLeaveJoint() {
	if !c.conf.isJoint() || !c.isLeader() || c.conf.transferring {
		return
	}
	isIdle := c.state.Applied == c.writes.lastIndex && !c.node.HasReady()
	if isIdle {
		// Propose an empty log entry. When it is applied, raft tries again to leave the joint
		// configuration.
		_ = c.node.Propose(nil) // after an error, the next call tries again
	}
}

// isLosingVote reports whether this leader has appended, but not yet applied, a configuration
// change that removes or demotes the leader itself. The leader must then append no commands: voters
// that miss the commit of the change still need its vote, and it would refuse that vote if its log
// were longer than theirs. They could then elect a leader only after they have learned the commit
// index from that refusal; see addAppliedEntry.
func (c *Core) isLosingVote() bool { return c.conf.takesOwnVote && c.state.Applied < c.conf.lastChange }

// checkProposedChange detects that raft has refused a proposed configuration change, and fails that
// proposal. raft refuses a change by appending an empty entry in its place. Call
// checkProposedChange after entries were appended to the log.
func (c *Core) checkProposedChange() {
	if c.conf.proposal != nil && c.conf.proposal.stepped {
		c.failPendingChange(ErrChangePending)
	}
}
