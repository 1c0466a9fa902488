package core

import "go.etcd.io/raft/v3/raftpb"

// sentAppend identifies the last non-empty MsgApp that the leader has sent to a follower. The
// leader keeps it until the follower acknowledges the message, to avoid sending the same entries
// twice.
type sentAppend struct{ term, index uint64 }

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
	position := sentAppend{term: m.GetTerm(), index: m.GetIndex()}
	if c.appends[m.GetTo()] == position {
		m.Entries = nil
		return
	}
	c.appends[m.GetTo()] = position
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
