package stats

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/kv"
)

// Counters contains statistics of the replica. The goroutines of the replica write it, and all
// goroutines can read it.
type Counters struct {
	leader atomic.Uint64 // the last known leader

	LeaderChanges   atomic.Uint64
	LogEntries      atomic.Uint64
	LogWrites       kv.DurationRecorder
	AppliedEntries  atomic.Uint64
	Applies         kv.DurationRecorder
	SlowApplies     atomic.Uint64 // applies that took longer than [kv.SlowApplyThreshold]
	Snapshots       kv.DurationRecorder
	SnapshotErrors  atomic.Uint64
	SnapshotBytes   atomic.Int64 // size of the last snapshot
	InvalidMessages atomic.Uint64

	RoundTrips RoundTrips
	Activity   Activity
}

// Observer returns the functions through which the replica updates the counters.
func (c *Counters) Observer() replica.Observer {
	return replica.Observer{
		StateChanged: func(s replica.State) {
			if s.Leader == 0 {
				return
			}
			previous := c.leader.Swap(s.Leader)
			if previous != s.Leader {
				c.LeaderChanges.Add(1)
			}
		},
		LogWritten: func(entries int, took time.Duration) {
			c.LogEntries.Add(uint64(entries))
			c.LogWrites.Add(took)
		},
		EntriesApplied: func(entries int, took time.Duration) {
			c.AppliedEntries.Add(uint64(entries))
			c.Activity.signal()
			c.Applies.Add(took)
			if took > kv.SlowApplyThreshold {
				c.SlowApplies.Add(1)
			}
		},
		SnapshotTaken: func(m snapshot.Meta, took time.Duration, err error) {
			if err != nil {
				c.SnapshotErrors.Add(1)
				return
			}
			c.Snapshots.Add(took)
			c.SnapshotBytes.Store(m.Size)
		},
		MessageRejected: func(uint64, error) { c.InvalidMessages.Add(1) },
	}
}

// RoundTrips records the round-trip times to each peer. All methods are safe for concurrent use.
type RoundTrips struct {
	mu     sync.Mutex
	byPeer map[uint64]*kv.DurationRecorder
}

// Add records one round trip.
func (r *RoundTrips) Add(peer uint64, took time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	d := r.byPeer[peer]
	if d == nil {
		if r.byPeer == nil {
			r.byPeer = map[uint64]*kv.DurationRecorder{}
		}
		d = new(kv.DurationRecorder)
		r.byPeer[peer] = d
	}
	d.Add(took)
}

// Load returns the round-trip times to one peer.
func (r *RoundTrips) Load(peer uint64) kv.DurationHistogram {
	r.mu.Lock()
	defer r.mu.Unlock()
	if d := r.byPeer[peer]; d != nil {
		return d.Load()
	}
	return kv.DurationHistogram{}
}

// Retain deletes the recorded round-trip times of all peers for which keep returns false.
func (r *RoundTrips) Retain(keep func(peer uint64) bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id := range r.byPeer {
		if !keep(id) {
			delete(r.byPeer, id)
		}
	}
}
