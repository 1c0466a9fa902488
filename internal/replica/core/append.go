package core

import "go.etcd.io/raft/v3/raftpb"

// sentAppend identifies the last non-empty MsgApp that the leader has sent to a follower. The
// leader keeps it until the follower acknowledges the message, to avoid sending the same entries
// twice.
type sentAppend struct {
	term, index uint64
	repeated    bool // raft has built it again
}

// omitRepeatedEntries removes the entries from a MsgApp that starts at the same position as the
// previous one.
//
// While raft searches for the end of a follower's log (probing), it repeats the same MsgApp after
// each heartbeat response, and each read causes a heartbeat. The copies would saturate the
// connection, so that the follower could never catch up. The response to an empty MsgApp ends the
// probing just as well, and raft then sends the entries that were lost.
func (c *Core) omitRepeatedEntries(m *raftpb.Message) {
	if len(m.GetEntries()) == 0 {
		return
	}
	last := c.appends[m.GetTo()]
	repeated := last.term == m.GetTerm() && last.index == m.GetIndex()
	if repeated {
		m.Entries = nil
	}
	c.appends[m.GetTo()] = sentAppend{term: m.GetTerm(), index: m.GetIndex(), repeated: repeated}
}

// appendAnswered forgets the last MsgApp sent to a follower once the follower has accepted it; see
// omitRepeatedEntries.
func (c *Core) appendAnswered(m *raftpb.Message) {
	sent := c.appends[m.GetFrom()]
	// Check whether the follower has accepted the last MsgApp. A rejection must not count, or each
	// duplicate of it would make the leader resend the same entries.
	acceptsLastAppend := !m.GetReject() && m.GetTerm() == sent.term && m.GetIndex() >= sent.index
	if acceptsLastAppend {
		delete(c.appends, m.GetFrom())
	}
}

// takesNoEntries reports whether this leader would discard the entries of its next MsgApp to a
// follower; see omitRepeatedEntries and withhold.
func (c *Core) takesNoEntries(follower uint64) bool {
	return c.appends[follower].repeated || c.detector.IsPaused(follower)
}

// stepRationed passes raft the heartbeat response of a follower that takes no entries.
//
// Raft answers each response with a MsgApp, for which it can load a whole message from the log
// files, and each read causes a response. Raft therefore gets only one per heartbeat interval, and
// only one entry for its MsgApp. A read that needs this follower for its quorum waits for the next
// interval, because a response also confirms all earlier reads.
func (c *Core) stepRationed(m *raftpb.Message) {
	if c.rationUsed[m.GetFrom()] {
		return
	}
	c.rationUsed[m.GetFrom()] = true
	c.storage.returnsOneEntry = true
	_ = c.node.Step(m)
	c.storage.returnsOneEntry = false
}
