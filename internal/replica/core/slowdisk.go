package core

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// diskComparison compares the leader's disk with the disks of the other voters. For one
// log write at a time, it measures how long the leader's own write takes, and how long
// each voter takes to acknowledge the same entries, including the network.
type diskComparison struct {
	// writeSeq is the number of the log write being timed, or 0. LastIndex is its last log index.
	writeSeq, lastIndex uint64
	started             int64
	acks                map[uint64]int64 // duration until each voter has acknowledged LastIndex
	// scores shows which voters have a faster disk than the leader. A voter gains a point if it
	// completes a log write much sooner than the leader. Otherwise it loses a point, down to 0.
	scores map[uint64]int
	took   time.Duration // of the last timed write
}

// These constants decide when a voter's disk counts as faster than the leader's. A voter gains a
// point if it acknowledges a log write at least slowDiskFactor times as fast as the leader's disk
// completes that write. Only writes that take the leader at least a tenth of the election timeout
// (100 ms by default) earn points, because shorter ones do not affect clients noticeably. With
// slowDiskScore points, the voter's disk counts as faster.
const (
	slowDiskFactor = 8
	slowDiskScore  = 8
)

func (d *diskComparison) isFaster(id uint64) bool { return d.scores[id] == slowDiskScore }

// start begins to time the log write w, unless another write is being timed.
func (d *diskComparison) start(w *pendingWrite) {
	if d.writeSeq == 0 {
		d.writeSeq = w.seq
		d.lastIndex = w.entries[len(w.entries)-1].GetIndex()
		d.started = w.started
		clear(d.acks)
	}
}

func (d *diskComparison) ackReceived(now int64, m *raftpb.Message) {
	acksTimedWrite := d.writeSeq != 0 && !m.GetReject() && m.GetIndex() >= d.lastIndex
	if !acksTimedWrite {
		return
	}
	if d.acks == nil {
		d.acks = map[uint64]int64{}
	}
	if _, ok := d.acks[m.GetFrom()]; !ok {
		d.acks[m.GetFrom()] = now - d.started
	}
}

// finishComparison records which voters have completed a log write much faster than the leader.
// Call it when the leader's write with the number seq is durable.
func (c *Core) finishComparison(seq uint64) {
	d := &c.comparison
	// Only one write is timed at once. Ignore the others.
	if d.writeSeq == 0 || seq != d.writeSeq {
		return
	}
	d.writeSeq = 0
	d.took = time.Duration(c.now - d.started)
	slow := d.took >= c.options.ElectionTimeout/10
	if d.scores == nil {
		d.scores = map[uint64]int{}
	}
	for _, id := range c.conf.state.GetVoters() {
		ack, ok := d.acks[id]
		muchFaster := ok && ack <= int64(d.took)/slowDiskFactor
		if !slow || !muchFaster {
			d.scores[id] = max(d.scores[id]-1, 0)
			continue
		}
		d.scores[id] = min(d.scores[id]+1, slowDiskScore)
		c.detector.CheckSoon() // the next write may lower the score again
	}
}
