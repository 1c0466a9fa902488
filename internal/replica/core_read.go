package replica

import (
	"encoding/binary"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/quorum"
	"go.etcd.io/raft/v3/raftpb"
)

// readRequest is the state of this member's ReadIndex request in progress, which an InputRead
// starts. The leader answers with its commit index after a quorum has confirmed its leadership.
type readRequest struct {
	id uint64 // of the InputRead; 0: none is in progress
	// sent is true if raft has received the read request. A lost request is repeated; attempt and
	// sentAt are the number and the time of the last attempt.
	sent    bool
	attempt uint64
	sentAt  int64
	// This is the number of the first ReadIndex attempt for the current read. A response with a
	// lower number belongs to an earlier read.
	first uint64

	// waitingForCommit contains read requests of followers that this leader can answer after it has
	// committed an entry of its term. It contains only the last request of each follower.
	waitingForCommit []*raftpb.Message
}

func (r *readRequest) start(id uint64) {
	r.id = id
	r.sent = false
	r.first = r.attempt + 1
}

func (c *Core) failRead(err error) {
	if c.reads.id != 0 {
		c.respond(ResponseRead, c.reads.id, err)
		c.reads.id = 0
		c.reads.sent = false
	}
}

// readKeyBytes is the size of the ID of a ReadIndex request. The ID differs for each start of the
// process and for each retry of the request. Responses to earlier requests can therefore be
// recognized and ignored (etcd-io/etcd#20418).
const readKeyBytes = 16

// startRead passes the read request to raft.
func (c *Core) startRead() {
	r := &c.reads
	if r.id == 0 || r.sent {
		return
	}
	if c.state.Leaderless {
		c.failRead(ErrNoLeader)
		return
	}
	awaitsFirstCommit := c.isLeader() && !c.state.TermCommitted // its commit index may still be too low
	if c.state.Leader == raft.None || awaitsFirstCommit {
		return
	}
	r.attempt++
	key := binary.LittleEndian.AppendUint64(make([]byte, 0, readKeyBytes), c.incarnation)
	c.node.ReadIndex(binary.LittleEndian.AppendUint64(key, r.attempt))
	r.sent = true
	r.sentAt = c.now
}

// checkRead marks the pending request for a read index as unsent if it has had no response for two
// heartbeat intervals. The request is then sent again.
func (c *Core) checkRead() {
	if c.reads.sent && c.now-c.reads.sentAt > 2*int64(c.options.HeartbeatInterval) {
		c.reads.sent = false
	}
}

func (c *Core) readIndexReceived(rs raft.ReadState) {
	r, key := &c.reads, rs.RequestCtx
	if r.id == 0 || len(key) != readKeyBytes {
		return
	}
	// Ignore responses to earlier reads. Their read index is from before the start of this read, so
	// this read could miss acknowledged writes.
	incarnation := binary.LittleEndian.Uint64(key)
	attempt := binary.LittleEndian.Uint64(key[8:])
	isOwnAttempt := r.first <= attempt && attempt <= r.attempt
	if incarnation != c.incarnation || !isOwnAttempt {
		return
	}
	c.out.Responses = append(c.out.Responses, Response{Kind: ResponseRead, ID: r.id, Index: rs.Index})
	r.id = 0
	r.sent = false
}

// receiveRead handles the read request of a follower. The request must wait until this leader has
// committed an entry of its term.
func (c *Core) receiveRead(m *raftpb.Message) {
	c.observeRaft()
	if !c.isLeader() {
		return // the follower repeats the request
	}
	if c.state.TermCommitted {
		c.answerRead(m)
		return
	}
	for i, old := range c.reads.waitingForCommit {
		if old.GetFrom() == m.GetFrom() {
			c.reads.waitingForCommit[i] = m
			return
		}
	}
	if len(c.reads.waitingForCommit) < maxPeers {
		c.reads.waitingForCommit = append(c.reads.waitingForCommit, m)
	}
}

// answerRead responds to a follower's ReadIndex request with the commit index, after a quorum has
// confirmed this leader.
//
// If the follower and this leader together are a quorum, no heartbeats are needed for the
// confirmation. Both are known to be in the current term after the read has started, because the
// follower ignores the response if it is in a later term. No leader of a later term can therefore
// have been elected before the read.
func (c *Core) answerRead(m *raftpb.Message) {
	bothAreQuorum := c.conf.voters.VoteResult(map[uint64]bool{c.id: true, m.GetFrom(): true}) == quorum.VoteWon
	if !bothAreQuorum {
		_ = c.node.Step(m)
		return
	}
	c.send(&raftpb.Message{
		Type: raftpb.MsgReadIndexResp.Enum(), From: new(c.id), To: new(m.GetFrom()),
		Term: new(c.state.Term), Index: new(c.state.Commit), Entries: m.GetEntries(),
	})
}

// readPosition decodes the Context field of a Raft heartbeat, which holds the sequence number of a
// ReadIndex request. A response to the heartbeat confirms that request and all earlier ones.
func readPosition(context []byte) uint64 { return binary.LittleEndian.Uint64(context) }
