package replica

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/replica/core"
)

// pendingGroup is a group of commands with the callers that wait for the results, in
// the order of the commands.
type pendingGroup struct {
	group   core.Group
	waiters []*waiter
	timing  Timing
	// delay is the timer that holds this batch back, so that more commands can be added. It is nil
	// if any command in the batch must be proposed at once; see [Replica.ProposeTimed].
	delay *time.Timer
}

// endDelay stops the batching timer of the group, and reports whether the timer was set.
func (g *pendingGroup) endDelay() bool {
	if g.delay == nil {
		return false
	}
	g.delay.Stop()
	g.delay = nil
	return true
}

func (g *pendingGroup) respond(values []any, err error) {
	for i, w := range g.waiters {
		if !g.timing.Applied.IsZero() {
			w.timing = &g.timing
		}
		if err != nil {
			w.respond(nil, err)
		} else {
			w.respond(values[i], nil)
		}
	}
}

// proposals batches the commands of concurrent calls for Raft, and delivers each command's result
// to its caller. A batch is called a group.
type proposals struct {
	maxCount      int
	maxBytes      int64
	maxGroupBytes int
	coreTime      func() int64 // Config.Now
	wakeCore      func()

	waiters sync.Pool
	timed   atomic.Bool  // whether to record times; see Replica.SetTiming
	wakeAt  atomic.Int64 // the number of commands with which the core could take the open group

	mu sync.Mutex
	// open is the batch that collects new commands.
	open *pendingGroup
	// sealed lists the finished batches that wait to be passed to Raft.
	sealed      []*pendingGroup
	termBound   []*pendingGroup          // groups with a required term
	submitted   map[uint64]*pendingGroup // groups that the core has received, by sequence
	freeBuffers [][]byte                 // memory of applied groups
	changes     map[uint64]*waiter       // configuration changes, by ID
	lastSeq     uint64                   // of groups and configuration changes
	rejection   error                    // result of new calls; nil: they are accepted
	count       int                      // commands without a result
	bytes       int64                    // size of these commands
}

func newProposals(o Options, coreTime func() int64, wakeCore func()) *proposals {
	return &proposals{
		maxCount: o.MaxPending, maxBytes: o.MaxPendingBytes, maxGroupBytes: o.MaxEntryBytes, coreTime: coreTime, wakeCore: wakeCore,
		open: &pendingGroup{}, submitted: make(map[uint64]*pendingGroup), changes: make(map[uint64]*waiter),
	}
}

// Pending returns the number of proposals that wait for a result, and the total size of
// their commands in bytes.
func (r *Replica) Pending() (count int, bytes int64) {
	r.proposals.mu.Lock()
	defer r.proposals.mu.Unlock()
	return r.proposals.count, r.proposals.bytes
}

// add appends a copy of cmd to the current group. It returns true if the caller must wake the Raft
// loop.
func (p *proposals) add(cmd []byte, delay time.Duration) (w *waiter, wake bool, err error) {
	w = newWaiter(&p.waiters)
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.admit(len(cmd)); err != nil {
		w.free()
		return nil, false, err
	}
	if len(p.open.waiters) > 0 && len(p.open.group.Data)+len(cmd) > p.maxGroupBytes {
		p.seal()
		delay = 0 // the core must take the full group now
	}
	g := p.open
	g.group.Add(cmd)
	g.waiters = append(g.waiters, w)
	n := len(g.waiters)
	if n == 1 {
		g.group.CreatedAt = p.coreTime()
	}
	// If this is the first command of the batch, wait for its delay, so that more commands can join
	// the batch.
	if delay > 0 && n == 1 {
		g.delay = time.AfterFunc(delay, func() { p.delayPassed(g) })
	}
	if delay > 0 && g.delay != nil {
		return w, false, nil
	}
	// This command must be proposed at once, so stop delaying the batch that contains it.
	wasDelayed := g.endDelay()
	hasDoubled := n >= 16 && n&(n-1) == 0
	isEnough := int64(n) == p.wakeAt.Load()
	return w, wasDelayed || n == 1 || hasDoubled || isEnough, nil
}

// endDelay lets the core take the open group.
func (p *proposals) endDelay() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.open.endDelay()
}

func (p *proposals) delayPassed(g *pendingGroup) {
	p.mu.Lock()
	delayed := g.endDelay()
	p.mu.Unlock()
	if delayed {
		p.wakeCore()
	}
}

// admit counts a new pending command and its size in bytes. It returns an error if the command is
// rejected, for example because too many commands are pending.
func (p *proposals) admit(size int) error {
	if p.rejection != nil {
		return p.rejection
	}
	tooManyBytes := p.bytes > 0 && p.bytes+int64(size) > p.maxBytes // a single command may exceed the limit
	if p.count >= p.maxCount || tooManyBytes {
		return ErrOverloaded
	}
	p.count++
	p.bytes += int64(size)
	return nil
}

// seal ends the current group of commands and starts a new one, with a reused buffer if possible.
func (p *proposals) seal() {
	g := p.open
	g.endDelay()
	p.sealed = append(p.sealed, g)
	var data []byte
	if n := len(p.freeBuffers); n > 0 {
		data = p.freeBuffers[n-1]
		p.freeBuffers = p.freeBuffers[:n-1]
	} else {
		data = make([]byte, 0, min(len(g.group.Data)*9/8, p.maxGroupBytes))
	}
	p.open = &pendingGroup{group: core.Group{Data: data}, waiters: make([]*waiter, 0, len(g.waiters)*9/8)}
}

// Limits of the command buffers that are kept for reuse. Eight buffers are enough, because a member
// under load has eight groups of commands in progress.
const (
	maxFreeBuffers     = 8
	maxFreeBufferBytes = 1 << 20
)

func (p *proposals) reuse(groups []*core.Group) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, g := range groups {
		if len(p.freeBuffers) < maxFreeBuffers && cap(g.Data) <= maxFreeBufferBytes {
			p.freeBuffers = append(p.freeBuffers, g.Data[:0])
		}
		g.Data = nil
	}
}

// openCount returns the number of commands collected in p.open for the next proposal. It returns 0
// while a timer holds these commands back; see [Replica.ProposeTimed].
func (p *proposals) openCount() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.open.delay != nil {
		return 0
	}
	return len(p.open.waiters)
}

// take returns the oldest group of commands that the core has not received. It returns nil if there
// is none, or if the function ready rejects the size of the group.
func (p *proposals) take(ready func(count int, bytes int64) bool) *core.Group {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.open.waiters)+len(p.sealed) == 0 {
		return nil
	}
	next := p.open
	if len(p.sealed) > 0 {
		next = p.sealed[0]
	}
	if next.delay != nil || !ready(len(next.waiters), int64(len(next.group.Data))) {
		return nil
	}
	if len(p.sealed) == 0 {
		p.seal()
	}
	p.sealed[0] = nil
	p.sealed = p.sealed[1:]
	return p.submit(next)
}

func (p *proposals) submit(g *pendingGroup) *core.Group {
	p.lastSeq++
	g.group.Seq = p.lastSeq
	g.timing.Queued = p.now()
	p.submitted[p.lastSeq] = g
	return &g.group
}

// addTermBound queues a command that only the leader of the given term may append to the log. The
// command is not batched with other commands.
func (p *proposals) addTermBound(term uint64, cmd []byte) (*waiter, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.admit(len(cmd)); err != nil {
		return nil, err
	}
	w := newWaiter(&p.waiters)
	g := &pendingGroup{group: core.Group{RequiredTerm: term}, waiters: []*waiter{w}}
	g.group.Add(cmd)
	p.termBound = append(p.termBound, g)
	return w, nil
}

// takeTermBound dequeues the next group of commands that is valid only in a specific Raft term; see
// [core.Group.RequiredTerm]. It returns nil if no such group is waiting.
func (p *proposals) takeTermBound() *core.Group {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.termBound) == 0 {
		return nil
	}
	g := p.termBound[0]
	p.termBound = append([]*pendingGroup(nil), p.termBound[1:]...)
	return p.submit(g)
}

// resolve passes the results of the group of commands with the sequence number seq, or err, to the
// waiting callers. t is the timing of the log entry, if known.
func (p *proposals) resolve(seq uint64, values []any, err error, t Timing) {
	p.mu.Lock()
	g := p.submitted[seq]
	delete(p.submitted, seq)
	if g != nil {
		p.count -= len(g.waiters)
		p.bytes -= g.group.CommandBytes()
	}
	p.mu.Unlock()
	if g == nil {
		return // it has already failed
	}
	if queued := g.timing.Queued; !queued.IsZero() {
		g.timing = t
		g.timing.Queued = queued
	}
	g.respond(values, err)
}

func (p *proposals) addChange() (w *waiter, id uint64, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.admit(0); err != nil {
		return nil, 0, err
	}
	p.count-- // only commands are counted
	p.lastSeq++
	w = newWaiter(&p.waiters)
	p.changes[p.lastSeq] = w
	return w, p.lastSeq, nil
}

func (p *proposals) resolveChange(id uint64, value any, err error) {
	p.mu.Lock()
	w := p.changes[id]
	delete(p.changes, id)
	p.mu.Unlock()
	if w != nil {
		w.respond(value, err)
	}
}

// setRejection makes all new proposals fail with err, until setRejection(nil) is called. Queued
// proposals that were not passed to Raft yet fail too.
func (p *proposals) setRejection(err error) {
	p.mu.Lock()
	p.rejection = err
	var failed []*pendingGroup
	if err != nil {
		p.open.endDelay()
		failed = append(append(p.sealed, p.termBound...), p.open)
		p.sealed = nil
		p.termBound = nil
		p.open = &pendingGroup{}
		for _, g := range failed {
			p.count -= len(g.waiters)
			p.bytes -= g.group.CommandBytes()
		}
	}
	p.mu.Unlock()
	for _, g := range failed {
		g.respond(nil, err)
	}
}

// failSubmitted fails all calls whose commands the core has received and may still commit.
func (p *proposals) failSubmitted(err error) {
	p.mu.Lock()
	var failed []*pendingGroup
	for seq, g := range p.submitted { // the order does not matter
		failed = append(failed, g)
		delete(p.submitted, seq)
		p.count -= len(g.waiters)
		p.bytes -= g.group.CommandBytes()
	}
	p.mu.Unlock()
	for _, g := range failed {
		g.respond(nil, err)
	}
}

// close fails all pending and future proposals. A command that had already reached the core may
// have been executed despite the error.
func (p *proposals) close() {
	p.setRejection(ErrClosed)
	p.mu.Lock()
	submitted, changes := p.submitted, p.changes
	p.submitted = nil
	p.changes = nil
	p.count = 0
	p.bytes = 0
	p.mu.Unlock()
	for _, g := range submitted {
		g.respond(nil, ErrStopped)
	}
	for _, w := range changes {
		w.respond(nil, ErrStopped)
	}
}
