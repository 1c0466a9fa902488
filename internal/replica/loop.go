package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/sys/attempts"
)

// runCore passes inputs and requests to the core, and distributes its output, until the replica
// stops.
func (r *Replica) runCore() error {
	timer := time.NewTimer(time.Hour)
	var scheduled int64 // the time of the next tick; see Core.NextTick
	defer timer.Stop()
	var inputs []core.Input
	for {
		// Take the messages before reading the clock. Otherwise, a heartbeat could get a time from
		// before it was sent, and the promise for its read lease would end before the lease.
		inputs = r.inbox.take(inputs)
		r.core.Step(core.Input{Kind: core.InputTick, Now: r.cfg.Now()})
		for i := range inputs {
			inputs[i].Now = r.core.Now()
			r.core.Step(inputs[i])
		}
		r.awaitMoreCalls()
		r.stepRequests()
		r.dispatch(r.takeOutput())
		// Keep passing waiting requests to r.core until it accepts no more. Each takeOutput call
		// can make room for more proposals.
		for r.stepRequests() {
			r.dispatch(r.takeOutput())
		}
		if next := r.core.NextTick(scheduled); next != scheduled {
			scheduled = next
			timer.Reset(time.Duration(next - r.core.Now()))
		}
		select {
		case <-r.stopped():
			return nil
		case <-r.inbox.wake:
		case <-timer.C:
			scheduled = 0
		case response := <-r.peersRequests:
			response <- r.core.Peers()
		}
	}
}

// takeOutput returns the work that the core has requested; see [core.Core.Take].
func (r *Replica) takeOutput() core.Output {
	// Read the clock as late as possible, so that no write gets a timestamp from before its request
	// started.
	r.core.SetWall(r.cfg.Wall())
	return r.core.Take()
}

// awaitMoreCalls lets other goroutines run, so that more calls can share the next log entry or read
// index request. awaitMoreCalls does not sleep, so a single call without concurrent calls is not
// delayed.
func (r *Replica) awaitMoreCalls() {
	if n := r.proposals.openCount(); n > 0 && r.core.ReadyForGroup(n, 0) {
		r.yielder.yieldWhileGrowing(n, r.proposals.openCount)
	}
	if n := r.reads.concurrent(); n > 0 {
		r.yielder.yieldWhileGrowing(n, r.reads.concurrent)
	}
}

// stepRequests passes waiting proposals and reads to the core, if that can accept them. It reports
// whether it passed any.
func (r *Replica) stepRequests() (stepped bool) {
	for g := r.proposals.takeTermBound(); g != nil; g = r.proposals.takeTermBound() {
		r.core.Step(core.Input{Kind: core.InputPropose, Now: r.core.Now(), Group: g})
		stepped = true
	}
	if r.core.HasForwardedCommands() { // delayed commands can share the entry of the forwarded commands
		r.proposals.endDelay()
	}
	r.proposals.wakeAt.Store(int64(r.core.MinCommands()))
	if g := r.proposals.take(r.core.ReadyForGroup); g != nil {
		r.core.Step(core.Input{Kind: core.InputPropose, Now: r.core.Now(), Group: g})
		stepped = true
	}
	id, count := r.reads.start(r.core.MinReads())
	if count > 0 {
		r.core.Step(core.Input{Kind: core.InputRead, Now: r.core.Now(), ID: id, Count: count})
		stepped = true
	}
	return stepped
}

// dispatch hands the messages, log writes and other work in o to the goroutines that execute them.
func (r *Replica) dispatch(o core.Output) {
	// Publish the state before sending messages. Local reads must see that our read lease has ended
	// before a message lets another member become leader.
	r.publishState(o.State)
	r.snapshots.installing.Store(r.core.IsInstalling())
	for _, m := range o.Messages {
		sent := r.cfg.Transport != nil && r.cfg.Transport.Send(m.To, m.Channel, m.Payload)
		if !sent && m.Channel == transport.Append { // the messages of the other channels are repeated anyway
			r.inbox.put(core.Input{Kind: core.InputUnreachable, Peer: m.To})
		}
	}
	if len(o.Writes) > 0 {
		if len(o.Messages) > 0 {
			// Let the goroutines that send the messages run before the log write starts. Otherwise,
			// they can be queued on a thread that is blocked in fsync. The followers would then
			// receive the entries later.
			r.yielder.yield()
		}
		now := r.proposals.now()
		for _, w := range o.Writes {
			r.writes.put(logWork{write: w, queued: now})
		}
	}
	if o.TruncateBefore != 0 {
		r.truncateBefore.Store(o.TruncateBefore)
		r.writes.wakeUp()
	}
	if len(o.Tasks) > 0 {
		now := r.proposals.now()
		for _, t := range o.Tasks {
			r.tasks.put(applyWork{task: t, queued: now})
		}
	}
	for _, response := range o.Responses {
		r.respond(response)
	}
	if len(o.AppliedGroups) > 0 {
		r.proposals.reuse(o.AppliedGroups)
	}
	for _, s := range o.Snapshots {
		failures := cmp.Or(r.failedSends[s.To], new(attempts.Reminder))
		r.failedSends[s.To] = failures
		r.spawn("send snapshot", func() error { r.sendSnapshot(s, failures); return nil })
	}
	for _, m := range o.Rejected {
		r.reportRejected(m)
	}
}

// rejectedMessages limits the log output about invalid messages to one line per second.
type rejectedMessages struct {
	loggedAt int64 // time of the last log line, as in Input.Now; 0: never
	unlogged int   // number of messages since then
}

// reportRejected logs an invalid message. If the message shows that this member has lost
// log entries, reportRejected stops the replica.
func (r *Replica) reportRejected(m core.Rejected) {
	if errors.Is(m.Err, ErrLostEntries) {
		r.fail(m.Err)
		return
	}
	if f := r.cfg.Observer.MessageRejected; f != nil {
		f(m.From, m.Err)
	}
	r.rejected.unlogged++
	if last := r.rejected.loggedAt; last == 0 || r.core.Now()-last >= int64(time.Second) {
		r.cfg.Logger.Warn(logged.InvalidMessages, "peer", strconv.FormatUint(m.From, 16), "error", m.Err, "messages", r.rejected.unlogged)
		r.rejected = rejectedMessages{loggedAt: max(r.core.Now(), 1)}
	}
}

func (r *Replica) respond(response core.Response) {
	switch response.Kind {
	case core.ResponseGroup:
		r.proposals.resolve(response.ID, nil, response.Err, Timing{})
	case core.ResponseConfChange:
		r.proposals.resolveChange(response.ID, nil, response.Err)
	case core.ResponseRead:
		waiters := r.reads.end()
		if response.Err == nil {
			r.progress.waitFor(response.Index, waiters...)
			return
		}
		for _, w := range waiters {
			w.respond(nil, response.Err)
		}
	}
}

// publishState makes s visible to other goroutines. It logs important changes and
// reports them to the Observer.
func (r *Replica) publishState(s State) {
	old := r.state.Load()
	if *old == s {
		return
	}
	r.state.Store(&s)
	r.rejectCalls(old, &s)
	leaderChanged := old.Term != s.Term || old.Leader != s.Leader || old.Role != s.Role
	if leaderChanged || s.LostIndex != old.LostIndex || s.ConfState() != old.ConfState() {
		next := make(chan struct{})
		previous := r.changed.Swap(&next)
		close(*previous)
	}
	if leaderChanged {
		r.logRole(old, &s)
		clear(r.failedSends)
	}
	r.logProblems(old, &s)
	if leaderChanged || old.Leaderless != s.Leaderless || old.DiskStalled != s.DiskStalled {
		if f := r.cfg.Observer.StateChanged; f != nil {
			f(s)
		}
	}
}

func (r *Replica) logProblems(old, s *State) {
	if s.Leaderless && !old.Leaderless {
		r.cfg.Logger.Warn("no leader: writes and linearizable reads are rejected until a leader is elected", "term", s.Term)
	}
	beginsToStall := s.DiskStalled && !old.DiskStalled && r.Fault() != FaultNoDirectory
	if beginsToStall && r.stalls.IsDue() { // a slow disk stalls at each write
		r.cfg.Logger.Warn("disk stalled: a log write is taking longer than the election timeout; "+
			"if this member is the leader, it transfers the leadership", "role", s.Role.String())
	}
	if s.Resigned != old.Resigned {
		r.cfg.Logger.Warn("leadership given up: heartbeats are answered, but log entries do not reach a majority; " +
			"check the network of this member, in particular its MTU")
	}
	if s.Yielded != old.Yielded {
		reason := cmp.Or(r.core.Fault().String(), "cannot reach all voters")
		r.cfg.Logger.Warn("leadership is transferred, because this member " + reason)
	}
	if s.Renewed != old.Renewed {
		r.cfg.Logger.Info("starting a new term, because members have restarted very often in this one", "starts", core.MaxStreams)
	}
	if s.LostIndex != old.LostIndex {
		r.cfg.Logger.Error("acknowledged writes were lost: this member has committed entries that the leader lacks; keep its data directory",
			"index", s.LostIndex)
	}
	if s.SlowWrite != 0 && old.SlowWrite == 0 {
		r.cfg.Logger.Warn("disk too slow: leadership is transferred to a voter with a much faster disk", "write", s.SlowWrite)
	}
}

// rejectCalls fails waiting and new calls while this member has no leader or is paused for lack of
// memory, because they could otherwise wait indefinitely. It accepts calls again when that state
// ends.
func (r *Replica) rejectCalls(old, s *State) {
	rejected := old.Leaderless || old.Paused
	rejects := s.Leaderless || s.Paused
	switch {
	case rejects && !rejected:
		r.proposals.setRejection(ErrNoLeader)
		r.proposals.failSubmitted(ErrLeaderChanged)
	case rejected && !rejects:
		r.proposals.setRejection(nil)
	}
	if s.Paused && !old.Paused {
		r.cfg.Logger.Error("this member lacks the memory for the data; it applies no writes until the data fits, and clients use other members")
		r.progress.reject(ErrNoLeader)
	} else if old.Paused && !s.Paused {
		r.cfg.Logger.Info("this member applies writes again")
		r.progress.reject(nil)
	}
}

// logRole logs each new leader at info level, and other changes of the role at debug level.
func (r *Replica) logRole(old, s *State) {
	level, message := slog.LevelDebug, "role changed"
	isNewLeadership := s.Leader != old.Leader || s.Term != old.Term
	if s.Leader != 0 && isNewLeadership {
		level, message = slog.LevelInfo, "leader elected"
	}
	args := []any{"leader", fmt.Sprintf("%x", s.Leader), "term", s.Term, "role", s.Role.String()}
	if s.Role == Leader {
		args = append(args, "reason", cmp.Or(s.Campaign, "no leader was known"))
	}
	r.cfg.Logger.Log(context.Background(), level, message, args...)
}
