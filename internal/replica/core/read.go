package core

import (
	"encoding/binary"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/quorum"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/replica/detector"
)

// readRequests contains this member's requests for a read index, each of which an InputRead starts.
// The leader answers with its commit index after a quorum has confirmed its leadership.
//
// An attempt serves all reads that began before it, and no others. Only the last attempt must
// therefore be repeated, and a leader may drop the earlier ones.
type readRequests struct {
	pending []pendingRead // oldest first
	flow    pipeline      // the same requests, by ID
	// sent is true if raft has received an attempt for all pending reads. A lost request is
	// repeated; attempt and sentAt are the number and the time of the last attempt.
	sent    bool
	attempt uint64
	sentAt  int64

	// waitingForCommit contains read requests of followers that this leader can answer after it has
	// committed an entry of its term. It contains only the last request of each follower.
	waitingForCommit []*raftpb.Message
}

type pendingRead struct {
	id           uint64 // of the InputRead
	firstAttempt uint64 // the first one after the read began
}

func (r *readRequests) start(id uint64, count int, now int64) {
	r.pending = append(r.pending, pendingRead{id: id, firstAttempt: r.attempt + 1})
	r.flow.add(sentBatch{number: id, count: count, sentAt: now})
	r.sent = false
}

// MinReads returns how many reads must be waiting to justify an InputRead now.
func (c *Core) MinReads() int { return c.reads.flow.minBatch() }

func (c *Core) failReads(err error) {
	r := &c.reads
	for _, read := range r.pending {
		c.respond(ResponseRead, read.id, err)
	}
	r.pending = nil
	r.flow = pipeline{}
}

// readKeyBytes is the size of the ID of a ReadIndex request. The ID differs for each start of the
// process and for each retry of the request. Responses to earlier requests can therefore be
// recognized and ignored (etcd-io/etcd#20418).
const readKeyBytes = 16

func (c *Core) startRead() {
	r := &c.reads
	if len(r.pending) == 0 || r.sent {
		return
	}
	if c.state.Leaderless {
		c.failReads(ErrNoLeader)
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
	if len(key) != readKeyBytes {
		return
	}
	incarnation := binary.LittleEndian.Uint64(key)
	attempt := binary.LittleEndian.Uint64(key[8:])
	if incarnation != c.incarnation || attempt > r.attempt {
		return
	}
	// A read that began after the attempt must wait: with this index, it could miss a write.
	for len(r.pending) > 0 && r.pending[0].firstAttempt <= attempt {
		id := r.pending[0].id
		r.pending = r.pending[1:]
		r.flow.finish(id, c.now)
		c.out.Responses = append(c.out.Responses, Response{Kind: ResponseRead, ID: id, Index: rs.Index})
	}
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
	if len(c.reads.waitingForCommit) < detector.MaxPeers {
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
