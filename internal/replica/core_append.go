package replica

import "go.etcd.io/raft/v3/raftpb"

// sentAppend contains the fields Term and Index of the last MsgApp with entries that the leader has sent to a follower, until the
// follower acknowledges that message.
type sentAppend struct{ term, index uint64 }

// omitRepeatedEntries removes the entries from a MsgApp that starts at the same position as the previous one.
//
// While raft searches for the end of a follower's log (probing), it repeats the same MsgApp after each heartbeat response, and each
// read causes a heartbeat. The copies would saturate the connection, so that the follower could never catch up. The response to an
// empty MsgApp ends the probing just as well, and raft then sends the entries that were lost.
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

// appendAnswered processes a MsgAppResp. If the follower has acknowledged the last MsgApp, the leader may again send entries at the log
// position of that message; see omitRepeatedEntries. A rejection does not allow this, because the follower may reject every empty
// MsgApp, and the leader would resend the entries each time. After a rejection, raft tries another log position anyway.
func (c *Core) appendAnswered(m *raftpb.Message) {
	sent := c.appends[m.GetFrom()]
	if !m.GetReject() && m.GetTerm() == sent.term && m.GetIndex() >= sent.index {
		delete(c.appends, m.GetFrom())
	}
}
