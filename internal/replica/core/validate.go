package core

import (
	"errors"
	"fmt"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/storage/raftlog"
)

// maxNumber is the greatest valid term or index in a message. It prevents overflows.
const maxNumber = 1 << 62

// receiveRaft decodes and validates a message of raft from another member, and processes it.
func (c *Core) receiveRaft(from uint64, header raftHeader, encoded []byte) error {
	m := &raftpb.Message{}
	if err := proto.Unmarshal(encoded, m); err != nil {
		return fmt.Errorf("%w: %w", errInvalidMessage, err)
	}
	matchesConnection := m.GetFrom() == from && m.GetTo() == c.id
	if !matchesConnection || from == c.id || isReservedID(from) {
		return fmt.Errorf("%w: the connection is from member %x to member %x, but the message names the sender %x and the receiver %x",
			errInvalidMessage, from, c.id, m.GetFrom(), m.GetTo())
	}
	if header.kind != wireKindOf(m.GetType()) {
		return fmt.Errorf("%w: a raft message of type %v is not allowed in a transport message of kind %d",
			errInvalidMessage, m.GetType(), header.kind)
	}
	if m.GetType() == raftpb.MsgSnap {
		return fmt.Errorf("%w: snapshot message outside of a snapshot stream", errInvalidMessage)
	}
	// The connection to the previous leader was closed, so that member has probably stopped. Ignore
	// its late messages. They would make this member follow it again.
	fromLostLeader := from == c.election.lostLeader && c.now < c.election.lostUntil
	if fromLostLeader && m.GetTerm() <= c.state.Term {
		return nil
	}
	// Note that the follower has answered a MsgApp, even if its answer fails the validation below.
	// The leader then keeps sending entries to a follower whose log has diverged, which lets the
	// follower detect the divergence; see checkCommitted.
	if m.GetType() == raftpb.MsgAppResp {
		c.appendAnswered(m)
	}
	c.observeRaft() // the following checks need the current term
	if err := c.checkMessage(m); err != nil {
		return fmt.Errorf("%w: %v: %w", errInvalidMessage, m.GetType(), err)
	}
	return c.stepMessage(m, header)
}

// stepMessage processes a valid message, and passes it to raft.
func (c *Core) stepMessage(m *raftpb.Message, header raftHeader) error {
	currentTerm := m.GetTerm() >= c.state.Term
	switch m.GetType() {
	case raftpb.MsgApp:
		c.detector.AppendReceived(m.GetFrom())
		if currentTerm {
			c.election.timerStart = c.runTime()
			c.checkCommitted(m)
			// If the leader lacks an entry that this member has committed, do not respond at all. A
			// rejection would make the leader resend forever. An acceptance would make it believe
			// that this member has stored the leader's entries.
			if c.state.LostIndex != 0 {
				return nil
			}
			// No commit may depend on a paused member.
			if c.state.Paused {
				return nil
			}
		}
	case raftpb.MsgHeartbeat:
		if currentTerm {
			if err := c.receiveHeartbeat(m, header); err != nil {
				return err
			}
		}
	case raftpb.MsgTimeoutNow:
		c.state.Campaign = "the previous leader has handed over"
	case raftpb.MsgHeartbeatResp:
		c.heartbeatRespReceived(m, header)
		c.recordStoredCommit(m)
		c.recordAck(m)
		if c.leadsTerm(m.GetTerm()) && c.takesNoEntries(m.GetFrom()) {
			c.stepRationed(m)
			return nil
		}
	case raftpb.MsgAppResp:
		c.recordAck(m)
		if m.GetTerm() == c.state.Term {
			c.comparison.ackReceived(c.now, m)
		}
	case raftpb.MsgVote, raftpb.MsgPreVote:
		if !c.mayVote(m) {
			return nil
		}
		defer c.commitAppliedEntry(m) // after raft has responded
	case raftpb.MsgVoteResp, raftpb.MsgPreVoteResp:
		defer c.commitAppliedEntry(m) // after raft has counted the vote
	case raftpb.MsgReadIndex:
		c.requestForwarded()
		c.receiveRead(m)
		return nil
	}
	// Ignore the error that raft returns for responses from members that are not
	// in the configuration.
	_ = c.node.Step(m)
	return nil
}

// receiveHeartbeat processes a heartbeat of the current leader, before raft does.
func (c *Core) receiveHeartbeat(m *raftpb.Message, header raftHeader) error {
	c.election.timerStart = c.runTime()
	// The commit index in a heartbeat never exceeds the last index that this
	// member has acknowledged, so its log must contain that entry.
	if m.GetCommit() > c.writes.lastIndex {
		return fmt.Errorf("%w: this member has acknowledged entry %d, but its log ends at entry %d",
			ErrLostEntries, m.GetCommit(), c.writes.lastIndex)
	}
	c.heartbeatReceived(m, header)
	c.recordCompletion(m)
	return nil
}

// checkMessage rejects messages that would make raft panic (etcd-io/etcd#21518).
func (c *Core) checkMessage(m *raftpb.Message) error {
	if max(m.GetTerm(), m.GetIndex(), m.GetLogTerm(), m.GetCommit(), m.GetRejectHint()) > maxNumber {
		return fmt.Errorf("the raft message contains a term or index above %d", uint64(maxNumber))
	}
	if len(m.GetResponses()) > 0 || m.GetSnapshot() != nil {
		return errors.New("the raft message contains responses or a snapshot, but a message of its type must not contain them")
	}
	t := m.GetType()
	if t != raftpb.MsgReadIndex && m.GetTerm() == 0 {
		return errors.New("no term")
	}
	mayHaveEntries := t == raftpb.MsgApp || t == raftpb.MsgReadIndex || t == raftpb.MsgReadIndexResp
	if n := len(m.GetEntries()); n > 0 && !mayHaveEntries {
		return fmt.Errorf("%d unexpected entries", n)
	}
	switch t {
	case raftpb.MsgApp:
		return checkAppend(m)
	case raftpb.MsgAppResp:
		// Reject a follower's acknowledgement of entries beyond the end of this leader's log. A
		// follower can have such entries only if this leader sent them and then lost them in a
		// crash.
		if c.leadsTerm(m.GetTerm()) && m.GetIndex() > c.writes.lastIndex {
			return fmt.Errorf("the follower acknowledged entry %d, but the log of the leader ends at entry %d", m.GetIndex(), c.writes.lastIndex)
		}
	case raftpb.MsgHeartbeat:
		return checkReadContext(m, maxNumber)
	case raftpb.MsgHeartbeatResp:
		if !c.leadsTerm(m.GetTerm()) { // raft ignores the context
			return checkReadContext(m, maxNumber)
		}
		return checkReadContext(m, c.lease.lastReadPosition)
	case raftpb.MsgTimeoutNow:
		if m.GetFrom() != c.state.Leader || m.GetTerm() != c.state.Term {
			return errors.New("not sent by the leader")
		}
	case raftpb.MsgReadIndex, raftpb.MsgReadIndexResp:
		if t == raftpb.MsgReadIndex && m.GetTerm() != 0 { // raft sends a request without a term
			return fmt.Errorf("invalid term %d", m.GetTerm())
		}
		if len(m.GetEntries()) != 1 || len(m.GetEntries()[0].GetData()) != readKeyBytes {
			return fmt.Errorf("invalid read request: its ID must have %d bytes", readKeyBytes)
		}
	case raftpb.MsgVote, raftpb.MsgVoteResp, raftpb.MsgPreVote, raftpb.MsgPreVoteResp:
	default:
		return errors.New("received a raft message of a type that members never send")
	}
	return nil
}

func checkAppend(m *raftpb.Message) error {
	index, term := m.GetIndex(), m.GetLogTerm()
	onlyOneIsZero := (index == 0) != (term == 0)
	if term > m.GetTerm() || onlyOneIsZero {
		return fmt.Errorf("invalid previous log entry (index %d, term %d) in a raft message of term %d", index, term, m.GetTerm())
	}
	for _, e := range m.GetEntries() {
		termValid := e.GetTerm() != 0 && term <= e.GetTerm() && e.GetTerm() <= m.GetTerm()
		if e.GetIndex() != index+1 || !termValid {
			return fmt.Errorf("entry %d of term %d cannot follow entry %d of term %d", e.GetIndex(), e.GetTerm(), index, term)
		}
		if t := e.GetType(); t != raftpb.EntryNormal && t != raftpb.EntryConfChangeV2 {
			return fmt.Errorf("entry %d has the unexpected type %v", e.GetIndex(), t)
		}
		index, term = e.GetIndex(), e.GetTerm()
	}
	return nil
}

// checkReadContext validates m.Context, which must be empty or contain the sequence number of a
// ReadIndex request. The number must not exceed limit.
func checkReadContext(m *raftpb.Message, limit uint64) error {
	switch ctx := m.GetContext(); {
	case len(ctx) == 0:
		return nil
	case len(ctx) != 8 || readPosition(ctx) > limit:
		return fmt.Errorf("invalid ReadIndex context %x in a heartbeat message: must be an 8-byte number of at most %d", ctx, limit)
	}
	return nil
}

// checkCommitted sets State.LostIndex if the leader sends entries that differ from those that this
// member has committed. Raft assumes that this cannot happen, but it can if another voter was
// started from an old copy of its disk.
func (c *Core) checkCommitted(m *raftpb.Message) {
	check := func(index, term uint64) {
		if c.state.LostIndex != 0 || index > c.state.Applied {
			return
		}
		storageMayChange := len(c.writes.pending) > 0 && index > c.election.replayTo
		if storageMayChange {
			return
		}
		if c.contradictsLog(raftlog.Position{Index: index, Term: term}) {
			c.state.LostIndex = index
		}
	}
	check(m.GetIndex(), m.GetLogTerm())
	for _, e := range m.GetEntries() {
		check(e.GetIndex(), e.GetTerm())
	}
}

// contradictsLog reports whether this member's log entry at p.Index is known to have a term other
// than p.Term.
func (c *Core) contradictsLog(p raftlog.Position) bool {
	own, err := c.storage.Term(p.Index)
	if errors.Is(err, raft.ErrCompacted) {
		// The entry was compacted, so only an upper bound for its term is known.
		return p.Term > c.storage.prevTerm // terms never decrease along one history
	}
	return err == nil && own != p.Term
}
