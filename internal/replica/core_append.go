package replica

import "go.etcd.io/raft/v3/raftpb"

// sentAppend is the position of the last MsgApp with entries that a follower has not acknowledged.
type sentAppend struct{ term, index uint64 }

// omitRepeatedEntries removes the entries from a MsgApp that starts at the same position as the previous one.
//
// While raft probes a follower, it repeats the same MsgApp after each heartbeat response, and each read causes a
// heartbeat. The copies would fill the link, so that the follower never catches up. The response to an empty MsgApp
// ends the probing just as well, and raft then sends the entries that were lost.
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

// appendAnswered processes a MsgAppResp. After an acknowledgement, the same entries may be sent again. A rejection does not
// permit that, because the follower can reject each of the empty messages, and raft tries another position anyway.
func (c *Core) appendAnswered(m *raftpb.Message) {
	sent := c.appends[m.GetFrom()]
	if !m.GetReject() && m.GetTerm() == sent.term && m.GetIndex() >= sent.index {
		delete(c.appends, m.GetFrom())
	}
}
