package writepath

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/concord-kv/concord/internal/member/leader/consistency"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/kv"
)

// ErrNotCompared means that a restarted member may have wrong data, and has not yet confirmed its
// state hash with a majority. Unlike [kv.ErrQuarantined], the error is temporary, so Node.Ready
// keeps waiting.
var ErrNotCompared = kv.WithNextStep(&kv.Error{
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
	mu         sync.Mutex                 // serializes DiffersAt and updateQuarantine
	found      chan struct{}              // wakes WatchQuarantine
}

// LoadDifference restores this member's quarantine after a restart. Waiting for the alarm is
// unsafe, because this member may apply it late or never.
func (p *Path) LoadDifference(saved memberfile.File) {
	q := &p.quarantine
	if saved.MayHave(memberfile.WrongData) {
		// It is unknown at which log entry the data has diverged, so assume the last one. A state
		// hash that matches at an earlier index then cannot end the quarantine.
		q.difference.Store(&difference{index: kv.Index(p.host.WAL.LastIndex()), beforeStart: true})
	}
	p.updateQuarantine()
}

// DiffersAt quarantines the member, because its state differs from that of the majority at an
// index.
func (p *Path) DiffersAt(index kv.Index) {
	q := &p.quarantine
	q.mu.Lock()
	if known := q.difference.Load(); known != nil {
		index = max(index, known.index)
	}
	q.difference.Store(&difference{index: index})
	q.mu.Unlock()
	p.updateQuarantine()
	select {
	case q.found <- struct{}{}:
	default:
	}
}

// Differs reports whether this member's data may differ from that of the majority, so that the
// member must be quarantined.
func (p *Path) Differs() bool { return p.hasDifference() || p.isKnownToDiffer() }

func (p *Path) hasDifference() bool { return p.quarantine.difference.Load() != nil }

// isKnownToDiffer is like Differs, but ignores a difference from before the start.
func (p *Path) isKnownToDiffer() bool {
	d := p.quarantine.difference.Load()
	reported := d != nil && !d.beforeStart
	return reported || p.hasMismatchAlarm() || p.hasLostWrites()
}

func (p *Path) hasMismatchAlarm() bool {
	return slices.Contains(p.host.Machine.Alarms(), consistency.MismatchAlarm(p.host.ID))
}

// hasLostWrites reports whether this member has committed a log entry that the leader lacks. Such a
// member must quarantine itself without waiting for an alarm: it rejects the leader's entries, so
// it would never apply the entry that raises the alarm.
func (p *Path) hasLostWrites() bool { return p.replica.Status().LostIndex != 0 }

// updateQuarantine makes a running member stop serving clients while its data may be wrong, and
// resume when the quarantine ends.
func (p *Path) updateQuarantine() {
	q := &p.quarantine
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case p.Differs():
		p.stopServing(true)
	case p.Quarantined():
		p.service.resume()
	}
}

// logMismatch logs the beginning and the end of a mismatch. It receives and returns whether a
// beginning without an end was logged.
func (p *Path) logMismatch(logged bool) bool {
	switch {
	case !logged && p.isKnownToDiffer() && !p.hasLostWrites(): // the replica logs lost writes
		p.host.Log.Error("data mismatch: the data of this member differs from the data of a majority, so it does not serve requests; " +
			"start it with --rejoin to copy the data from the other members")
		return true
	case logged && !p.Differs():
		p.host.Log.Warn("the data mismatch has ended; this member serves requests again")
		return false
	}
	return logged
}

// AwaitMatch waits until the state hash of this member matches that of a majority, at the index
// that from returns or later. It returns false if ctx ends first.
type AwaitMatch func(ctx context.Context, from func() kv.Index) bool

// WatchQuarantine quarantines the member while its data may differ from that of the majority, and
// calls save to record each change on disk. It runs until ctx ends or save fails.
func (p *Path) WatchQuarantine(ctx context.Context, awaitMatch AwaitMatch, save func() error) error {
	var comparison sync.WaitGroup
	defer comparison.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	comparing, logged := false, false
	compared := make(chan struct{}, 1)
	for {
		configChanged := p.host.Machine.ConfigChanged()
		replicaChanged := p.replica.Changed()
		p.updateQuarantine()
		logged = p.logMismatch(logged)
		if err := save(); err != nil {
			return err
		}
		if p.hasDifference() && !comparing {
			comparing = true
			comparison.Go(func() {
				p.endDifferenceAfterMatch(ctx, awaitMatch)
				compared <- struct{}{}
			})
		}
		select {
		case <-ctx.Done():
			return nil
		case <-configChanged:
		case <-replicaChanged:
		case <-p.quarantine.found:
		case <-compared:
			comparing = false
		}
	}
}

// endDifferenceAfterMatch ends the quarantine of this member as soon as its state hash matches the
// majority's again.
func (p *Path) endDifferenceAfterMatch(ctx context.Context, awaitMatch AwaitMatch) {
	record := &p.quarantine.difference
	var compared *difference
	from := func() kv.Index {
		compared = record.Load()
		return min(compared.index, kv.Index(p.host.WAL.LastIndex())) // a leader may have removed uncommitted entries
	}
	// This member compares the state hashes itself, because a new leader may not know that it is
	// quarantined.
	if awaitMatch(ctx, from) {
		record.CompareAndSwap(compared, nil) // keeps a difference that was reported meanwhile
	}
}
