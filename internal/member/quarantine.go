package member

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/concord-kv/concord/internal/member/leader/consistency"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/kv"
)

// A quarantined member serves no requests, because its data may be wrong. It still takes part in
// Raft, because the others may need its vote. A member is quarantined while one of these reasons
// holds:
//
//   - An alarm in the replicated state names it. The leader raises and clears the alarm; see
//     package consistency.
//   - It has a record of a difference, from the leader or from before its start. This ends when its
//     hash matches that of a majority.
//   - It has committed an entry that the leader lacks.
//
// A conflict with another cluster says nothing about this data, and causes no quarantine.
//
// If the voters differ and no majority has the same data, the data is disputed. All members then
// reject requests for data, and send no snapshots.

// errNotCompared means that a restarted member may have wrong data, and has not yet confirmed its
// state hash with a majority. Unlike [kv.ErrQuarantined], the error is temporary, so [Node.Ready]
// keeps waiting.
var errNotCompared = kv.WithNextStep(&kv.Error{
	Code: kv.Unavailable, Err: kv.ErrNoLeader,
	Message: "the data of this member was in doubt, and has not matched a majority of the voters since then",
}, "use another member, or start the voters that are down")

// difference is a local record that this member's data differs from the majority's data. A
// replicated alarm alone would be unreliable. The cluster may be unable to commit the alarm, or
// this member may never apply it.
type difference struct {
	// index is the lowest log index at which a match with the majority ends the difference.
	index kv.Index
	// beforeStart is true if only member.json reports the difference. The start has rebuilt the
	// state from the disk, so it can be correct now.
	beforeStart bool
}

// quarantine contains the member's record of a difference.
type quarantine struct {
	difference atomic.Pointer[difference] // nil if there is none
	mu         sync.Mutex                 // serializes differsAt and updateQuarantine
	found      chan struct{}              // wakes watchAlarms
}

// loadDifference restores this member's quarantine after a restart. Waiting for the alarm is
// unsafe, because this member may apply it late or never.
func (n *Node) loadDifference(saved memberfile.File) {
	q := &n.service.quarantine
	q.found = make(chan struct{}, 1)
	if saved.MayHave(memberfile.WrongData) {
		// It is unknown at which log entry the data has diverged, so assume the last one. A state
		// hash that matches at an earlier index then cannot end the quarantine.
		q.difference.Store(&difference{index: kv.Index(n.wal.LastIndex()), beforeStart: true})
	}
	n.updateQuarantine()
}

// differsAt quarantines the member, because its state differs from that of the majority at an
// index.
func (n *Node) differsAt(index kv.Index) {
	q := &n.service.quarantine
	q.mu.Lock()
	if known := q.difference.Load(); known != nil {
		index = max(index, known.index)
	}
	q.difference.Store(&difference{index: index})
	q.mu.Unlock()
	n.updateQuarantine()
	select {
	case q.found <- struct{}{}:
	default:
	}
}

// differs reports whether this member's data may differ from that of the majority, so that the
// member must be quarantined.
func (n *Node) differs() bool { return n.hasDifference() || n.isKnownToDiffer() }

func (n *Node) hasDifference() bool { return n.service.quarantine.difference.Load() != nil }

// isKnownToDiffer is like differs, but ignores a difference from before the start.
func (n *Node) isKnownToDiffer() bool {
	d := n.service.quarantine.difference.Load()
	reported := d != nil && !d.beforeStart
	return reported || n.hasMismatchAlarm() || n.hasLostWrites()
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
	q := &n.service.quarantine
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case n.differs():
		n.stopServing(true)
	case n.service.quarantined.Load():
		n.service.resume()
	}
}

// logMismatch logs the beginning and the end of a mismatch. It receives and returns whether a
// beginning without an end was logged.
func (n *Node) logMismatch(logged bool) bool {
	switch {
	case !logged && n.isKnownToDiffer() && !n.hasLostWrites(): // the replica logs lost writes
		n.log.Error("data mismatch: the data of this member differs from the data of a majority, so it does not serve requests; " +
			"start it with --rejoin to copy the data from the other members")
		return true
	case logged && !n.differs():
		n.log.Warn("the data mismatch has ended; this member serves requests again")
		return false
	}
	return logged
}

// watchAlarms quarantines the member while its data may differ from that of the majority, and
// records the quarantine in member.json.
func (n *Node) watchAlarms(ctx context.Context) error {
	var comparison sync.WaitGroup
	defer comparison.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	comparing, logged := false, false
	compared := make(chan struct{}, 1)
	for {
		configChanged := n.machine.ConfigChanged()
		replicaChanged := n.replica.Changed()
		n.updateQuarantine()
		logged = n.logMismatch(logged)
		if err := n.saveMismatch(); err != nil {
			return err
		}
		if n.hasDifference() && !comparing {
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
		case <-n.service.quarantine.found:
		case <-compared:
			comparing = false
		}
	}
}

// endDifferenceAfterMatch ends the quarantine of this member as soon as its state hash matches the
// majority's again.
func (n *Node) endDifferenceAfterMatch(ctx context.Context) {
	record := &n.service.quarantine.difference
	var compared *difference
	from := func() kv.Index {
		compared = record.Load()
		return min(compared.index, kv.Index(n.wal.LastIndex())) // a leader may have removed uncommitted entries
	}
	// This member compares the state hashes itself, because a new leader may not know that it is
	// quarantined.
	if consistency.AwaitMatch(ctx, comparedCluster{Node: n}, n.id, from, n.cfg.ElectionTimeout) {
		record.CompareAndSwap(compared, nil) // keeps a difference that was reported meanwhile
	}
}
