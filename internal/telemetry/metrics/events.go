package metrics

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// Events collects a member's counters and latencies for the metrics, such as failed proposals and
// log sync times. The zero value is ready to use. Events is safe for concurrent use.
type Events struct {
	operations      [observe.OpCount + 1]operation
	phases          [len(phaseNames)]kv.DurationRecorder
	readKeys        atomic.Uint64
	failedProposals atomic.Uint64

	counters      [counterCount]atomic.Uint64
	timestamps    [timestampCount]atomic.Int64
	logSyncs      kv.DurationRecorder
	snapshotSends kv.DurationRecorder
	backups       kv.DurationRecorder

	mu        sync.Mutex
	limitHits map[string]uint64 // by name of the limit
}

type operation struct {
	results   [len(resultNames)]atomic.Uint64
	durations kv.DurationRecorder
}

// resultNames are the values of the label result: "ok", the names of the kv error
// codes, and "other" for unknown results.
var resultNames = [...]string{
	"ok", "internal", "invalid argument", "not found", "exists", "failed precondition", "out of range", "resource exhausted",
	"unavailable", "permission denied", "unauthenticated", "data loss", "canceled", "unsupported", "other",
}

func resultIndex(name string) uint8 {
	if i := slices.Index(resultNames[:], name); i >= 0 {
		return uint8(i)
	}
	return uint8(len(resultNames) - 1)
}

// phaseNames are the phases of a write, in order.
var phaseNames = [...]string{"queue", "log", "replicate", "apply", "answer"}

// Indexes of Events.counters.
const (
	logBytes = iota
	diskStalls
	snapshotsInstalled
	snapshotBytesSent
	backupErrors
	disconnects
	membersAdded
	membersPromoted
	membersRemoved
	membersUpdated
	membersDemoted
	watchesCreated
	watchesCancelled
	watchEvents
	watchesLagging
	leasesGranted
	leasesRenewed
	leasesRevoked
	leasesExpired
	keysExpired
	compactions
	compactedRevisions
	loginsSucceeded
	loginsFailed
	denied
	unknownCallers
	counterCount
)

// Indexes of Events.timestamps, which contains Unix times in milliseconds.
const (
	lastBackup = iota
	lastCompaction
	timestampCount
)

// maxLimitNames is the maximum number of label values in the metric for reached limits. Each label
// value is the name of a limit. Any further names are counted as "other".
const maxLimitNames = 32

// Observer returns an observer that counts all events except finished calls. Call CountCall for
// each finished call.
func (e *Events) Observer() observe.Observer {
	return observe.Observer{
		Snapshot: e.snapshot, Disk: e.disk, Transport: e.transport, Membership: e.membership, Watch: e.watch,
		Lease: e.lease, Compaction: e.compaction, Auth: e.auth, Limit: e.limit, Backup: e.backupFinished,
		Expiry: func(x observe.Expiry) { e.counters[keysExpired].Add(uint64(x.Keys)) },
	}
}

// CountCall counts a finished call of the member.
func (e *Events) CountCall(a observe.API) {
	if int(a.Op) > observe.OpCount {
		return
	}
	op := &e.operations[a.Op]
	op.results[resultIndex(a.Result)].Add(1)
	op.durations.Add(a.Duration)
	if !isWrite(a.Op) {
		e.readKeys.Add(uint64(a.Keys))
	} else if isProposalFailure(a.Result) {
		e.failedProposals.Add(1)
	}
	if a.Phases.Applied > 0 {
		e.countPhases(&a)
	}
}

// countPhases records in e.phases how long each phase of a write took, such as waiting in the queue
// or for the commit. A phase whose end time is unknown (0) is counted as part of the next phase.
func (e *Events) countPhases(a *observe.API) {
	p, start := &a.Phases, time.Duration(0)
	for i, end := range [...]time.Duration{p.Queued, p.Logged, p.Committed, p.Applied, a.Duration} {
		if end > 0 {
			e.phases[i].Add(end - start)
			start = end
		}
	}
}

// isWrite reports whether an operation needs a Raft proposal.
func isWrite(op observe.Op) bool {
	switch op {
	case observe.OpGet, observe.OpGetMany, observe.OpRange, observe.OpWatch, observe.OpLeaseTTL, observe.OpLeases, observe.OpSnapshot:
		return false
	}
	return true
}

// isProposalFailure reports whether a write with this result failed because of a missing leader, a
// timeout, a cancellation or a resource limit.
func isProposalFailure(result string) bool {
	return result == kv.Unavailable.String() || result == kv.ResourceExhausted.String() || result == kv.Canceled.String()
}

func (e *Events) snapshot(s observe.Snapshot) {
	switch s.Kind {
	case observe.SnapshotInstalled:
		e.counters[snapshotsInstalled].Add(1)
	case observe.SnapshotSent:
		e.snapshotSends.Add(s.Duration)
		e.counters[snapshotBytesSent].Add(uint64(s.Bytes))
	}
}

func (e *Events) disk(d observe.Disk) {
	switch d.Kind {
	case observe.DiskWritten:
		e.counters[logBytes].Add(uint64(d.Bytes))
		if d.Sync > 0 {
			e.logSyncs.Add(d.Sync)
		}
	case observe.DiskStalled:
		e.counters[diskStalls].Add(1)
	}
}

func (e *Events) transport(t observe.Transport) {
	if t.Kind == observe.Disconnected {
		e.counters[disconnects].Add(1)
	}
}

func (e *Events) membership(m observe.Membership) {
	e.countKind(membersAdded, int(m.Kind), int(observe.MemberDemoted))
}

// countKind increments the counter for the given kind of event. Kinds are numbered from 1, and
// their counters start at e.counters[first]. A kind outside the range [1, last] is ignored.
func (e *Events) countKind(first, kind, last int) {
	if kind >= 1 && kind <= last {
		e.counters[first+kind-1].Add(1)
	}
}

func (e *Events) watch(w observe.Watch) {
	switch w.Kind {
	case observe.WatchCreated:
		e.counters[watchesCreated].Add(1)
	case observe.WatchCancelled:
		e.counters[watchesCancelled].Add(1)
	case observe.WatchDispatched:
		e.counters[watchEvents].Add(uint64(w.Events))
	case observe.WatchLagging:
		e.counters[watchesLagging].Add(1)
	}
}

func (e *Events) lease(l observe.Lease) {
	e.countKind(leasesGranted, int(l.Kind), int(observe.LeaseExpired))
}

func (e *Events) compaction(c observe.Compaction) {
	e.counters[compactions].Add(1)
	e.counters[compactedRevisions].Add(uint64(max(0, c.Revisions)))
	e.timestamps[lastCompaction].Store(time.Now().UnixMilli())
}

func (e *Events) auth(a observe.Auth) {
	e.countKind(loginsSucceeded, int(a.Kind), int(observe.UnknownCaller))
}

func (e *Events) backupFinished(b observe.Backup) {
	if b.Err != nil {
		e.counters[backupErrors].Add(1)
		return
	}
	e.backups.Add(b.Duration)
	e.timestamps[lastBackup].Store(time.Now().UnixMilli())
}

func (e *Events) limit(l observe.Limit) {
	if l.Kind != observe.LimitHit {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.limitHits == nil {
		e.limitHits = map[string]uint64{}
	}
	name := l.Limit
	if _, known := e.limitHits[name]; !known && len(e.limitHits) >= maxLimitNames {
		name = "other"
	}
	e.limitHits[name]++
}

func limitHitsByName(s *sample, put func(v float64, labels ...string)) {
	s.events.mu.Lock()
	defer s.events.mu.Unlock()
	for name, hits := range s.events.limitHits {
		put(float64(hits), name)
	}
}
