package core

import (
	"fmt"
	"math"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// noIndex is greater than all indexes.
const noIndex = math.MaxUint64

// clusterClock produces the timestamps of log entries, in milliseconds. They are called cluster
// time. A new leader continues from the last timestamp in its log.
type clusterClock struct {
	logged int64 // greatest cluster time in the log
	base   int64 // cluster time when this member became leader
	since  int64 // when this member became leader, as in Input.Now
}

// time returns the timestamp for the leader's next log entry, in milliseconds.
func (k *clusterClock) time(now int64) int64 {
	return max(k.logged, k.base+(now-k.since)/1e6)
}

// advance moves the clock forward if necessary, so that the next log entry gets a timestamp of at
// least ms milliseconds.
func (k *clusterClock) advance(now, ms int64) { k.base = max(k.base, ms-(now-k.since)/1e6) }

// startClock starts the cluster time of a leader. It continues from the last timestamp in the log.
func (c *Core) startClock() {
	time, err := c.lastLogTime()
	if err != nil {
		panic(fmt.Sprintf("replica: read the cluster time from the log: %v", err))
	}
	c.clock = clusterClock{logged: time, base: time, since: c.now}
}

func (c *Core) observeTime(e *raftpb.Entry) {
	if time, ok := entryTime(e); ok {
		c.clock.logged = max(c.clock.logged, time)
	}
}

// entryTime returns the timestamp of a log entry. It returns false for the raft library's own
// entries, which have none.
func entryTime(e *raftpb.Entry) (int64, bool) {
	data := e.GetData()
	if len(data) == 0 {
		return 0, false
	}
	if e.GetType() != raftpb.EntryNormal {
		var cc raftpb.ConfChangeV2
		if proto.Unmarshal(data, &cc) != nil {
			return 0, false
		}
		data = cc.GetContext()
	}
	time, _, _, err := payloadTime(data)
	return time, err == nil
}

// lastLogTime returns the last timestamp in the Raft log, including entries that are not yet on
// disk.
func (c *Core) lastLogTime() (int64, error) {
	// Search the log backwards for the last timestamp. The cached value, clusterClock.logged, may
	// come from an overwritten entry, and could make a new leader expire leases too early.
	next := c.writes.lastIndex + 1
	for _, w := range slices.Backward(c.writes.pending) {
		for _, e := range slices.Backward(w.entries) {
			if e.GetIndex() >= next {
				continue // replaced by a later write
			}
			next = e.GetIndex()
			if time, ok := entryTime(e); ok {
				return time, nil
			}
		}
		if w.install.Index != 0 {
			return w.install.Time, nil
		}
	}
	s := c.storage.snapshot
	for i := next - 1; i > s.Index && i >= c.storage.first; i-- {
		ents, err := c.storage.Entries(i, i+1, 0)
		if err != nil || len(ents) == 0 {
			return 0, fmt.Errorf("read entry %d: %w", i, err)
		}
		if time, ok := entryTime(ents[0]); ok {
			return time, nil
		}
	}
	return s.Time, nil
}
