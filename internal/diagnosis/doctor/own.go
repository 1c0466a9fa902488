package doctor

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/diagnosis/released"
	"github.com/concord-kv/concord/internal/member/reports"
	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/internal/sys/wakeup"
	"github.com/concord-kv/concord/kv"
)

// ownExamination finds the problems that a member can detect without asking other members.
type ownExamination struct {
	*Doctor
	crashed  bool
	seen     streaks
	changes  []uint64               // the count of leader changes at each recent run
	unread   map[string]kv.Revision // the next revision of the slowest watch of each caller, at the previous run
	links    map[uint64]link        // by peer
	quotas   []cpuQuota             // at each recent run
	gcCycles []uint64               // at each recent run
	all      []kv.Finding
}

// add returns the new finding, which is valid until the next call.
func (e *ownExamination) add(kind, subject, next, format string, args ...any) *kv.Finding {
	e.all = append(e.all, kv.NewFinding(kind, subject, fmt.Sprintf(format, args...), next))
	return &e.all[len(e.all)-1]
}

func (e *ownExamination) run(ctx context.Context) []kv.Finding {
	h := &e.host
	self := kv.MemberOverview{Member: kv.Member{ID: h.ID, Name: h.Name}}
	r := h.Reports.ReportOf(ctx, self.Member)
	r.Findings = nil
	self.Report = r
	self.Learner = r.Role == kv.LearnerRole
	e.all = released.Read(self.Findings())
	e.checkCrash(r.UpTime)
	if f, err := os.Open(os.DevNull); err == nil {
		_ = f.Close() // nothing was written
	} else if posix.LacksDescriptors(err) {
		e.add(kinds.Descriptors, h.Name, "", "%s has too many open files", h.Name)
	}
	e.checkDisk()
	e.checkQuota(readQuota(os.DirFS("/")))
	e.checkGC(readGC())
	e.checkMemory(r, h.Machine.Status().HistoryBytes)
	for _, name := range h.Reports.EmptyStarts(reports.EmptyStartMemory) {
		e.add(kinds.EmptyStart, name, "if nobody has deleted or discarded its data, check that its volume is mounted and persistent, "+
			"and its setting data-dir",
			"%s has started without its data, and has asked to join as a new member", name)
	}
	e.checkElections(r.Figures.LeaderChanges)
	if h.Transport != nil {
		peers := h.Transport.Peers()
		e.checkLinks(peers, e.dialed.measure())
		e.checkDirections(peers, h.Machine.Members())
		e.checkListener(peers, h.Machine.Members())
	}
	e.checkRestarts(r.UpTime)
	e.checkJoin(h.Machine.Members())
	e.checkFailedJoin(h.Reports.LastFailedJoin(), h.Machine.Members())
	e.checkWatches()
	e.checkTasks()
	if r.Role == kv.LeaderRole {
		e.checkState(r.Time)
		e.all = append(e.all, e.missingVoters(r)...)
	}
	e.checkWarnings(r.KeyIDs)
	if s := e.server.Load(); s != nil {
		e.all = append(e.all, s.Own(e.listedSelf())...)
	}
	e.explainDelays()
	return e.seen.confirmed(e.all)
}

// listedSelf returns the name of this member, and its client addresses from the member list.
func (e *ownExamination) listedSelf() kv.Member {
	self := kv.Member{ID: e.host.ID, Name: e.host.Name}
	for _, m := range e.host.Machine.Members() {
		if m.ID == self.ID {
			self.ClientAddrs = m.ClientAddrs
		}
	}
	return self
}

// checkMemory warns before writes are rejected. Old revisions do not count, because the member
// compacts them when it needs their memory.
func (e *ownExamination) checkMemory(r *kv.MemberReport, oldRevisionBytes int64) {
	needed := r.MemoryUsed - oldRevisionBytes
	if r.MemoryLimit > 0 && !r.MemoryFull && needed > r.MemoryLimit/5*4 {
		f := e.add(kinds.MemoryLow, e.host.Name, "",
			"%s needs %d MiB, and has almost reached its memory limit of %d MiB", e.host.Name, needed>>20, r.MemoryLimit>>20)
		diagnosis.AddEvidence(f, "the data uses %d MiB", r.MemoryBytes>>20)
	}
}

// checkCrash reports a crash of the previous process, for longer if it is the second in an hour.
func (e *ownExamination) checkCrash(upTime time.Duration) {
	name, crash := e.host.Name, cmp.Or(e.crash.Load(), &unknownCrash)
	endedBadly := e.crashed || crash.Recurs
	if !endedBadly || upTime >= untilNoticed {
		return
	}
	crashes := slices.DeleteFunc(e.since(time.Hour+upTime).Findings, func(f episode) bool { return f.Kind != kinds.Crash })
	if upTime < diagnosis.Linger {
		e.add(kinds.Crash, name, crash.Next, "%s has started after a crash: %s", name, crash.Cause)
	} else if len(crashes) >= 2 {
		e.add(kinds.Crash, name, crash.Next, "%s has started after a crash %d times within an hour: %s", name, len(crashes), crash.Cause)
		e.all[len(e.all)-1].Ended = now() // the finding lingers
	}
}

// checkRestarts finds a loop of clean stops, which leave no other trace.
func (e *ownExamination) checkRestarts(upTime time.Duration) {
	const period, minStarts = 10 * time.Minute, 4
	if e.crashed || upTime >= diagnosis.Linger {
		return
	}
	starts, lastStop := 0, ""
	for _, event := range e.since(period).Events {
		if strings.HasPrefix(event.Text, "member starts") {
			starts++
		} else if signal, ok := strings.CutPrefix(event.Text, "member stops on request, signal: "); ok {
			lastStop = "; the last signal that stopped it was " + signal
		}
	}
	if starts >= minStarts {
		e.add(kinds.Restarts, e.host.Name,
			"find what stops it, such as a liveness probe, a watchdog or a start timeout; run doctor on its machine, or read its log",
			"%s has started %d times in %s%s", e.host.Name, starts, kv.FormatDuration(period), lastStop)
	}
}

func (e *ownExamination) checkFailedJoin(j *reports.FailedJoin, members []kv.Member) {
	if j == nil || time.Since(j.At) > untilRepeated {
		return
	}
	if !slices.ContainsFunc(members, func(m kv.Member) bool { return m.Name == j.Name }) {
		e.add(kinds.Join, j.Name, "remove the cause, and start the new member again", "the new member %s %s", j.Name, j.Cause)
	}
}

func (e *ownExamination) checkElections(leaderChanges uint64) {
	latest := max(leaderChanges, 1)
	isNew := !slices.Contains(e.changes, latest)
	e.changes = appendBounded(e.changes, int(diagnosis.Linger/interval), latest)
	n := latest - e.changes[0]
	if n < 4 {
		return
	}
	f := e.add(kinds.Elections, "", "if no member has a fault, raise election-timeout; the events show the reasons",
		"the leader has changed %d times in %v, with an election timeout of %v", n, diagnosis.Linger, e.host.ElectionTimeout)
	f.Command = "concord doctor --events"
	if !isNew {
		f.Ended = now() // the finding lingers, as its cause may
	}
}

func (e *ownExamination) checkWarnings(keys *kv.KeyReport) {
	hasBadKeyFiles := keys != nil && keys.Problem != "" // the finding "keys" has the better advice
	for _, f := range e.warnings.findings(e.host.Name) {
		if f.Kind != kinds.Reload || !hasBadKeyFiles {
			e.all = append(e.all, f)
		}
	}
}

const inodeAdvice = "delete files on this disk ('df -i'), but none in the data directory"

func (e *ownExamination) checkDisk() {
	h := &e.host
	if stats.LacksInodes(h.Dir) {
		e.add(kinds.DiskLow, h.Name, inodeAdvice, "the disk of %s has no free inode", h.Name)
		return
	}
	size, free := stats.DiskSpace(h.Dir)
	if size > 0 && free < min(size/10, 1<<30) {
		e.add(kinds.DiskLow, h.Name, "free disk space", "the disk of %s has only %d of %d MiB free", h.Name, free>>20, size>>20)
	}
}

func (e *ownExamination) checkTasks() {
	for _, f := range e.host.Attempts.Failing() {
		e.add(kinds.Task, f.Task+" on "+e.host.Name, "remove the cause in the error; if it names none, report it as a bug",
			"%s on %s has failed %d times in %s: %v", f.Task, e.host.Name, f.Count,
			kv.FormatDuration(f.Last.Sub(f.First)), f.Err).Member = e.host.Name
	}
}

func (e *ownExamination) checkWatches() {
	const stuckLag, maxLag = 100, 10_000
	before := e.unread
	e.unread = map[string]kv.Revision{}
	for caller, w := range e.host.Watches.Lags() { // the order has no effect
		e.unread[caller] = w.From
		isStuck := w.Revisions >= stuckLag && before[caller] == w.From
		if w.Revisions >= maxLag || isStuck {
			e.add(kinds.WatchLag, caller, "check whether this program still reads its events", "a watch of %s from %s is %d revisions behind on %s",
				caller, w.Address, w.Revisions, e.host.Name)
		}
	}
	for caller, w := range e.host.Watches.Future() { // the order has no effect
		e.add(kinds.Waiting, caller, "if its revision is from another cluster or from before a restore, let it read the current state again",
			"a watch of %s from %s starts at the future revision %d, so it skips the next %d revisions of %s",
			caller, w.Address, w.From, w.Revisions, e.host.Name)
	}
}

func (e *ownExamination) checkState(clusterTime kv.Time) {
	for name, left := range e.host.Machine.AuthTables().Expiring(clusterTime, now()) { // the order has no effect
		e.add(kinds.TokenExpiring, "token:"+name, "if a program still needs it, give it a new token",
			"the token %s expires in %s", name, kv.FormatDuration(time.Duration(left)*time.Millisecond))
	}
	for _, q := range e.host.Machine.Quotas() {
		if q.Used() >= 0.95 {
			e.add(kinds.Quota, q.Prefix, "", "the prefix %q uses %.0f %% of its quota", q.Prefix, 100*q.Used()).Key = q.Prefix
		}
	}
}

const cpuAdvice = "check the CPU limit, the load and the swapping of its machine, and whether something suspends it"

// lackOfCPU reports whether this process gets too little CPU time, which shows in timers that fire
// late. If so, callers should report the returned warning instead of blaming a slow disk or
// network.
func (d *Doctor) lackOfCPU() (_ kv.Condition, lacks bool) {
	delay := time.Duration(d.timerDelay.Load())
	reason := fmt.Sprintf("the process lacks CPU time: its timers are up to %v late", delay.Round(time.Millisecond))
	return kv.Condition{Name: "cpu", Minor: true, Reason: reason, Next: cpuAdvice}, delay > 0
}

// explainDelays adds a lack of CPU time to the findings that name no cause. Late timers alone are
// no finding, because a busy machine can still serve in time.
func (e *ownExamination) explainDelays() {
	cpu, lacks := e.lackOfCPU()
	for i, f := range e.all {
		isDelay := f.Kind == kinds.SlowRequests || f.Kind == kinds.Elections
		if isDelay && lacks {
			diagnosis.AddEvidence(&e.all[i], "on %s, %s", e.host.Name, cpu.Reason)
			diagnosis.Advise(&e.all[i], cpu.Next)
		}
	}
}

// starvation returns the longest timer delay if the delays show that the process lacks CPU time,
// and otherwise 0.
func starvation(delays []time.Duration) time.Duration {
	const late, minLate, paused = 30 * time.Millisecond, 8, time.Second
	count := 0
	for _, delay := range delays {
		if delay >= late {
			count++
		}
	}
	// The process lacks CPU time if timers were often late, or once very late. Even short delays
	// matter, because they add up: one disk write waits for the CPU several times.
	if worst := slices.Max(delays); count >= minLate || worst >= paused {
		return worst
	}
	return 0
}

// watchTimers regularly measures how late a timer fires, and updates d.timerDelay. It uses the
// measurements of the last 20 s, because the disk latency is measured over the same period.
func (d *Doctor) watchTimers(ctx context.Context) {
	const step, samples = time.Second / 4, 80
	var delays []time.Duration
	for {
		select {
		case <-ctx.Done():
			return
		case due := <-wakeup.After(step):
			delays = appendBounded(delays, samples, time.Since(due))
			d.timerDelay.Store(int64(starvation(delays)))
		}
	}
}

// watchPauses detects stalls of this process by measuring how late a timer fires. It reports a
// problem after one long stall, or after many short ones.
func (d *Doctor) watchPauses(ctx context.Context) {
	const step, short, long, samples = time.Second / 4, 100 * time.Millisecond, time.Second, 40
	var recent []time.Duration
	var reported time.Time
	var worst time.Duration
	var f kv.Finding
	for before := time.Now(); sleep(ctx, step); before = time.Now() {
		late := time.Since(before) - step
		sum := time.Duration(0)
		if late < short {
			late = 0
		}
		recent = appendBounded(recent, samples, late)
		for _, pause := range recent {
			sum += pause
		}
		isLongPause := late >= long
		isOneOfManyPauses := late != 0 && sum >= 2*long
		if !isLongPause && !isOneOfManyPauses {
			if worst > 0 && time.Since(reported) > diagnosis.Linger {
				worst = 0
				d.publish("pauses", nil)
			} else if worst > 0 && time.Since(reported) > samples*step {
				f.Ended = reported.UnixMilli() // the finding lingers
				d.publish("pauses", []kv.Finding{f})
			}
			continue
		}
		if worst == 0 || isLongPause {
			d.host.Log.Warn("this process did not run: it was paused, or had no CPU time", "for", sum.Round(short))
		}
		reported = time.Now()
		worst = max(worst, sum.Round(short))
		f = kv.NewFinding(kinds.Pause, d.host.Name, fmt.Sprintf("the process of %s did not run for %v", d.host.Name, worst), cpuAdvice)
		f.Began = before.UnixMilli()
		d.publish("pauses", []kv.Finding{f})
	}
}
