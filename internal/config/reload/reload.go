// Package reload keeps a child process or a file up to date when its configuration keys change. Its
// [Loop] decides when to read the keys, and when new values count as good. It reports the accepted
// and rejected revisions to the cluster.
package reload

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/keys/report"
	"github.com/concord-kv/concord/internal/sys/backoff"
	"github.com/concord-kv/concord/kv"
)

// Result is the outcome of one attempt to deliver the current configuration to a child process or a
// file.
type Result struct {
	// Keys is nil if they could not be read.
	Keys *keymirror.Snapshot
	// Overridden contains the keys whose values the program does not receive, because other keys
	// take precedence.
	Overridden []kv.KeyValue
	// Reason says why the configuration was rejected, or is empty if it was accepted. It must not
	// contain configuration values.
	Reason string
	// Problem is the message for the operator, or "".
	Problem string
	// Repeat makes the [Loop] load the configuration again, with a growing backoff.
	Repeat bool
	// Refresh, if not 0, is the time until the configuration is loaded again. It is ignored if
	// [Result.Repeat] is true.
	Refresh time.Duration
	// New is true if the application gets a changed configuration, which starts a trial period; see
	// [Loop.Settle]. Restart is true if the change requires a restart.
	New, Restart bool
	// Waiting is true if the application keeps its old values until [Loop.Due] signals its turn.
	// The new values are neither accepted nor rejected.
	Waiting bool
}

// Loop reloads a configuration whenever its keys change, and passes it to an application or writes
// it to a file. The fields Changed, Update and Print are required. A Loop is not safe for
// concurrent use.
type Loop struct {
	Changed <-chan struct{}
	// Due is like Changed, but the delays Quiet and Spread do not apply.
	Due    <-chan struct{}
	Update func(context.Context) Result
	// Print shows a problem to the user. A problem that repeats is printed only once, until it is
	// solved or a different problem occurs.
	Print func(problem string)
	// Quiet, MaxQuiet and Spread delay the next read after a change. The loop waits until no key
	// has changed for Quiet, but at most for MaxQuiet. It then waits for a further random time of
	// up to Spread.
	Quiet, MaxQuiet, Spread time.Duration
	// Settle is the trial period for a new configuration.
	Settle time.Duration
	// Ready checks the application at the end of the trial period.
	Ready func(context.Context) error
	// Good is called when the application has passed the [Loop.Ready] check. Its argument is the
	// new configuration, or nil if the configuration has not changed.
	Good func(*keymirror.Snapshot)
	// OneAtATime delays a new configuration until the application has run with the current one for
	// the duration [Loop.Settle]. A new configuration thus always replaces one that is known to
	// work.
	OneAtATime bool
	Reporter   *report.Reporter

	// Each of these times is zero if it does not apply:
	//   - attemptAt is when to try the configuration next.
	//   - changedAt is when the oldest unread key change happened.
	//   - settledAt is when the new configuration's trial period ends; see [Loop.Settle].
	attemptAt, changedAt, settledAt time.Time
	pause                           time.Duration
	problem                         string
	unproven                        *keymirror.Snapshot
	denied                          kv.Revision // the last result of deniedState
	accepted                        []keymirror.Read
	revision, unprovenRevision      kv.Revision  // revisions of the last keys that were read, and of unproven
	cluster                         kv.ClusterID // of these revisions
	prefixes, keys                  []string     // what the program is reported to read
	// overridden lists the keys of the last good configuration that have no effect, because other
	// keys take precedence. unprovenOverridden is the same list for a new configuration that is not
	// yet known to work.
	overridden, unprovenOverridden []string
}

// Run delivers configuration changes to the application. It returns nil if a change requires a
// restart of the application, or if ctx ends. If [Loop.Ready] fails, Run returns that error. Call
// Run again to continue.
func (l *Loop) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		attempt := at(l.attemptAt)
		if l.OneAtATime && l.Settling() {
			attempt = nil
		}
		select {
		case <-ctx.Done():
		case <-l.Changed:
			l.noteChange()
		case <-l.Due:
			l.noteChange() // the read can find a change whose signal has not arrived yet
			l.attemptAt = time.Now()
		case <-at(l.settledAt):
			if err := l.CheckReady(ctx); err != nil {
				return err
			}
		case <-attempt:
			r := l.Update(ctx)
			if ctx.Err() != nil && !r.New { // do not record an interrupted attempt, so that the next Run repeats it
				return nil
			}
			l.Record(r)
			if r.Restart {
				return nil
			}
		}
	}
	return nil
}

func at(t time.Time) <-chan time.Time {
	if t.IsZero() {
		return nil
	}
	return time.After(time.Until(t))
}

func (l *Loop) noteChange() {
	if first := l.changedAt.IsZero(); first || l.Quiet > 0 {
		l.changedAt = cmp.Or(l.changedAt, time.Now())
		l.schedule(min(l.Quiet, max(l.Quiet, l.MaxQuiet)-time.Since(l.changedAt)))
	}
}

func (l *Loop) schedule(after time.Duration) {
	l.attemptAt = time.Now().Add(after + rand.N(l.Spread+1))
}

// CheckReady calls [Loop.Ready], if it is set, to test the application. Unless the test fails, it
// marks the current configuration as good.
func (l *Loop) CheckReady(ctx context.Context) (err error) {
	if l.Ready != nil {
		err = l.Ready(ctx)
	}
	if ctx.Err() != nil {
		return nil
	} else if err == nil {
		l.Prove()
	}
	return err
}

// Record processes the result of an attempt to give the application its configuration, and
// schedules a retry if needed. Call it for the initial attempt, which happens outside the loop.
// [Loop.Run] calls it for all later attempts.
func (l *Loop) Record(r Result) {
	if r.Keys != nil {
		l.noteCluster(r.Keys)
	}
	// Update l.revision only on the first load or after a change. Reading the same configuration
	// again must not look like a new revision.
	if r.Keys != nil && (l.revision == 0 || r.New || !l.changedAt.IsZero()) {
		denied := deniedState(r.Keys)
		if r.Reason == "" || denied == 0 || denied != l.denied {
			l.revision = r.Keys.Revision()
		}
		l.denied = denied
	}
	l.attemptAt, l.changedAt = time.Time{}, time.Time{}
	if r.Waiting { // the attempt continues in the turn, so the backoff and the problem remain
		l.Reporter.Update(func(state *kv.ConfigReader) { state.Rejected, state.Reason = 0, report.WaitingReason })
		return
	}
	if r.Repeat {
		l.pause = backoff.Next(l.pause, time.Second, 30*time.Second)
		l.schedule(l.pause)
	} else {
		l.pause = 0
		if r.Refresh != 0 {
			l.schedule(r.Refresh)
		}
	}
	if r.Problem != "" && r.Problem != l.problem {
		l.Print(r.Problem)
	}
	l.problem = r.Problem
	if r.Keys == nil {
		return
	}
	reads := r.Keys.Record().Reads
	if r.Reason == "" {
		l.accepted = reads
	} else {
		// Add the keys that the last successful reload has read. The current reload has failed, so
		// it may have read only some of the keys that the application uses.
		reads = slices.Concat(reads, l.accepted)
	}
	l.prefixes, l.keys = spansOf(reads)
	l.Reporter.Update(func(state *kv.ConfigReader) {
		l.describeReads(state)
		state.Rejected, state.Reason = 0, r.Reason
		if r.Reason != "" {
			state.Rejected = int64(l.revision)
		} else if r.New || l.Settling() {
			state.Reason = report.SettlingReason
		}
	})
	if r.Reason != "" {
		return
	}
	l.unproven, l.unprovenRevision = r.Keys, l.revision
	l.unprovenOverridden = report.MarkOverridden(r.Overridden)
	if r.New {
		l.Started()
	} else if !l.Settling() {
		l.Prove()
	}
}

// noteCluster checks whether the cluster was restored or recreated. If so, it forgets which
// configuration revision the application uses. In the new cluster, the same revision number stands
// for other values.
func (l *Loop) noteCluster(s *keymirror.Snapshot) {
	replaced := s.ClusterID() != l.cluster || s.Revision() < l.revision
	l.cluster = s.ClusterID()
	if replaced {
		l.revision, l.unprovenRevision = 0, 0
		l.Reporter.Update(func(state *kv.ConfigReader) { state.Revision = 0 })
	}
}

// deniedState returns 0 if no read in s was denied permission. Otherwise it returns a checksum of
// the keys that could be read, so that the caller can tell when they change.
func deniedState(s *keymirror.Snapshot) kv.Revision {
	reads, sum := s.Record().Reads, kv.Revision(1)
	if !slices.ContainsFunc(reads, func(r keymirror.Read) bool { return r.Denied }) {
		return 0
	}
	for _, read := range reads {
		for i := range read.Keys {
			sum += 1<<32 + read.Keys[i].ModRevision
		}
	}
	return sum
}

func spansOf(reads []keymirror.Read) (prefixes, keys []string) {
	for _, read := range reads {
		if read.Prefix && !read.Denied {
			prefixes = append(prefixes, string(read.Key))
		} else if !read.Denied {
			keys = append(keys, string(read.Key))
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(prefixes))), slices.Compact(slices.Sorted(slices.Values(keys)))
}

// AlsoReads adds the keys that were read from s to the list of keys that the application uses, and
// reports the list to the cluster. The next successful reload replaces the list.
func (l *Loop) AlsoReads(s *keymirror.Snapshot) {
	l.accepted = append(l.accepted, s.Record().Reads...)
	l.prefixes, l.keys = spansOf(l.accepted)
	l.Reporter.Update(l.describeReads)
}

func (l *Loop) describeReads(state *kv.ConfigReader) {
	state.Prefixes = l.prefixes
	state.Keys = slices.Concat(l.keys, l.overridden)
}

// Started tells the loop that the program has started. The program must now run for the duration
// [Loop.Settle] before its configuration values count as good.
func (l *Loop) Started() { l.settledAt = time.Now().Add(l.Settle) }

// Settling reports whether the application's new configuration is still in its trial period; see
// [Loop.Settle].
func (l *Loop) Settling() bool { return !l.settledAt.IsZero() }

// Prove declares the values of the program as good.
func (l *Loop) Prove() {
	if l.Good != nil {
		l.Good(l.unproven)
	}
	if l.unproven != nil {
		l.overridden = l.unprovenOverridden
		l.Reporter.Update(func(state *kv.ConfigReader) {
			state.Revision = int64(l.unprovenRevision)
			if report.IsSettling(state) {
				state.Reason = ""
			}
			l.describeReads(state)
		})
	}
	l.unproven, l.settledAt = nil, time.Time{}
}

// Reject reports to the cluster that the application has failed with its new configuration. It
// reports nothing if that configuration was already confirmed as good. The reason must not contain
// configuration values.
func (l *Loop) Reject(reason string) {
	if l.unproven != nil {
		l.Reporter.Update(func(state *kv.ConfigReader) { state.Rejected, state.Reason = int64(l.revision), reason })
	}
	l.unproven, l.settledAt = nil, time.Time{}
}
