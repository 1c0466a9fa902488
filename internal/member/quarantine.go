package member

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/concord-kv/concord/internal/member/leader/consistency"
	"github.com/concord-kv/concord/kv"
)

// A quarantined member serves no requests, because its data may be wrong. It still takes part in
// Raft, because the others may need its vote. A member is quarantined while one of these reasons
// holds:
//
//   - An alarm in the replicated state names it. The leader raises and clears the alarm; see
//     package consistency.
//   - The leader has reported a difference to it directly. This ends when its hash matches that of
//     a majority.
//   - member.json records a difference from before the start. This ends in the same way.
//   - It has committed an entry that the leader lacks.
//
// If the voters differ and no majority has the same data, the data is disputed. All members then
// reject requests for data, and send no snapshots.

// errNotCompared means that a restarted member may have wrong data, and has not yet confirmed its
// state hash with a majority. Unlike [kv.ErrQuarantined], the error is temporary, so [Node.Ready]
// keeps waiting.
var errNotCompared = kv.WithNextStep(&kv.Error{
	Code: kv.Unavailable, Err: kv.ErrNoLeader,
	Message: "this member had other data before its start, and has not matched a majority of the voters since then",
}, "use another member, or start the voters that are down")

// difference is a local record that this member's data differs from the majority's data. A
// replicated alarm alone would be unreliable. The cluster may be unable to commit the alarm, or
// this member may never apply it.
type difference struct {
	// The quarantine ends when this member's state hash matches the majority's at this log index or
	// a later one. 0 means that no difference is known.
	index atomic.Uint64
	// onlySaved is true if the only reason for this member's quarantine is a flag saved in
	// member.json. The flag does not prove that the data is wrong, because it is also set after a
	// conflict with another cluster.
	onlySaved atomic.Bool

	mu       sync.Mutex    // serializes the changes of all fields, and updateQuarantine
	reported bool          // a comparison has found the difference since the start
	found    chan struct{} // wakes watchAlarms
}

// loadDifference restores this member's quarantine after a restart. Pass true if member.json says
// that the member's data has diverged.
func (n *Node) loadDifference(saved bool) {
	n.service.difference.found = make(chan struct{}, 1)
	// Restore the quarantine that was saved in member.json. Waiting for the data mismatch alarm is
	// unsafe, because this member may apply it late or never.
	if saved {
		// It is unknown at which log entry the data has diverged, so assume the last one. A state
		// hash that matches at an earlier index then cannot end the quarantine.
		n.service.difference.index.Store(n.wal.LastIndex())
	}
	n.updateQuarantine()
}

// differsAt quarantines the member, because its state differs from that of the majority at an
// index.
func (n *Node) differsAt(index kv.Index) {
	d := &n.service.difference
	d.mu.Lock()
	d.index.Store(max(d.index.Load(), uint64(index)))
	d.reported = true
	d.mu.Unlock()
	n.updateQuarantine()
	select {
	case d.found <- struct{}{}:
	default:
	}
}

// differs reports whether this member's data may differ from that of the majority, so that the
// member must be quarantined.
func (n *Node) differs() bool {
	return n.service.difference.index.Load() != 0 || n.hasMismatchAlarm() || n.hasLostWrites()
}

func (n *Node) hasMismatchAlarm() bool {
	return slices.Contains(n.machine.Alarms(), consistency.MismatchAlarm(n.id))
}

// hasLostWrites reports whether this member has committed a log entry that the leader lacks. Such a
// member must quarantine itself without waiting for an alarm: it rejects the leader's entries, so
// it would never apply the entry that raises the alarm.
func (n *Node) hasLostWrites() bool { return n.replica.Status().LostIndex != 0 }

// isDisputed reports whether the voters have different data, and no majority has decided whose data
// is wrong.
func (n *Node) isDisputed() bool {
	return slices.Contains(n.machine.Alarms(), consistency.NoMajorityAlarm()) && !n.knowsWrongMember()
}

// knowsWrongMember reports whether a [kv.AlarmDataMismatch] is active. Such an alarm identifies a
// member whose data differs from the majority's data.
func (n *Node) knowsWrongMember() bool {
	return slices.ContainsFunc(n.machine.Alarms(), func(a kv.Alarm) bool { return a.Type == kv.AlarmDataMismatch })
}

// checkUndisputed returns an error while the data of the voters differs and no majority has the
// same data. Only requests that return stored data make this check. Other requests still work, so
// that an operator can examine the cluster.
func (n *Node) checkUndisputed() error {
	if n.isDisputed() {
		return kv.WithNextStep(kv.ErrCorrupt, "no majority of the voters has the same data; start the voters that are down")
	}
	return nil
}

var errDisputedData = errors.New("the data of this member may be wrong, so it copies it to no other member; " +
	"start the voters that are down")

// undisputedWriter aborts the sending of a snapshot as soon as this member's data may be wrong.
// Otherwise the wrong data could spread to a majority of the members. The members with the correct
// data would then be quarantined.
type undisputedWriter struct {
	to   io.Writer
	node *Node
}

func (w undisputedWriter) Write(p []byte) (int, error) {
	n := w.node
	disputedWithoutAlarm := n.comparison.FoundNoMajority() && !n.knowsWrongMember()
	if n.differs() || n.isDisputed() || disputedWithoutAlarm {
		return 0, errDisputedData
	}
	return w.to.Write(p)
}

// updateQuarantine makes a running member stop serving clients while its data may be wrong, and
// resume when the quarantine ends.
func (n *Node) updateQuarantine() {
	d := &n.service.difference
	d.mu.Lock()
	defer d.mu.Unlock()
	lostWrites := n.hasLostWrites()
	// Look for evidence, found since this process started, that this member's data differs from the
	// majority's.
	confirmed := d.reported || lostWrites || n.hasMismatchAlarm()
	quarantined := n.service.quarantined.Load()
	wasConfirmed := quarantined && !d.onlySaved.Load()
	switch {
	case confirmed:
		d.onlySaved.Store(false)
		n.stopServing(true)
		if !wasConfirmed && !lostWrites { // the replica logs lost writes
			n.log.Error("data mismatch: the data of this member differs from the data of a majority, so it does not serve requests; " +
				"start it with --rejoin to copy the data from the other members")
		}
	case d.index.Load() != 0: // the member still waits for a match with the majority
		d.onlySaved.Store(!wasConfirmed)
		n.stopServing(true)
	case quarantined:
		n.service.resume()
		if wasConfirmed {
			n.log.Warn("the data mismatch has ended; this member serves requests again")
		}
	}
}

// watchAlarms quarantines the member while its data may differ from that of the majority, and
// records the quarantine in member.json.
func (n *Node) watchAlarms(ctx context.Context) error {
	var comparison sync.WaitGroup
	defer comparison.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	d := &n.service.difference
	comparing := false
	compared := make(chan struct{}, 1)
	for {
		configChanged := n.machine.ConfigChanged()
		replicaChanged := n.replica.Changed()
		n.updateQuarantine()
		if err := n.saveMismatch(); err != nil {
			return err
		}
		if d.index.Load() != 0 && !comparing {
			comparing = true
			comparison.Go(func() {
				n.endDifferenceAfterMatch(ctx)
				compared <- struct{}{}
			})
		}
		select {
		case <-ctx.Done():
			return nil
		case <-configChanged:
		case <-replicaChanged:
		case <-d.found:
		case <-compared:
			comparing = false
		}
	}
}

// endDifferenceAfterMatch ends the quarantine of this member as soon as its state hash matches the
// majority's again.
func (n *Node) endDifferenceAfterMatch(ctx context.Context) {
	d := &n.service.difference
	var index uint64
	from := func() kv.Index {
		index = d.index.Load()
		return kv.Index(min(index, n.wal.LastIndex())) // a leader may have removed uncommitted entries
	}
	// This member compares the state hashes itself, because a new leader may not know that it is
	// quarantined.
	if !consistency.AwaitMatch(ctx, comparedCluster{Node: n}, n.id, from, n.cfg.ElectionTimeout) {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.index.Load() == index { // otherwise a later difference was reported meanwhile
		d.index.Store(0)
		d.reported = false
	}
}
