// Package reload contains the loop of the commands that keep a program or a file up to date with keys. The loop decides when to
// read the keys and when new values count as good. It reports the accepted and rejected revisions to the cluster.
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

// Result is the result of one attempt to pass the current keys to the program or to write them to the file.
type Result struct {
	// Keys is nil if they could not be read.
	Keys *keymirror.Snapshot
	// Overridden contains the keys whose values the program does not receive, because other keys take precedence.
	Overridden []kv.KeyValue
	// Reason says why Keys were rejected, without their values. It is empty if they were accepted.
	Reason string
	// Problem is the message for the operator, or "".
	Problem string
	// Repeat makes the [Loop] try again after a pause, which grows with each repetition. If Repeat is false and Refresh is not 0, the Loop
	// tries again after the duration Refresh.
	Repeat  bool
	Refresh time.Duration
	// New is true if the program receives values that differ from its previous ones. They count as good only after the program has run with
	// them for the duration [Loop.Settle]. Restart is true if the program must be restarted to receive them.
	New, Restart bool
}

// Loop reads keys again after they change, and passes them to a program or writes them to a file. The fields Changed, Update and Print are
// required. A Loop is not safe for concurrent use.
type Loop struct {
	Changed <-chan struct{}
	Update  func(context.Context) Result
	// Print reports a problem. It does not receive the same problem again until a different one has occurred or the problem was solved.
	Print func(problem string)
	// Quiet, MaxQuiet and Spread delay the next read after a change. The loop waits until no key has changed for Quiet, but at most for
	// MaxQuiet. It then waits for a further random time of up to Spread.
	Quiet, MaxQuiet, Spread time.Duration
	// Settle is the trial period for new values: how long the program must run with them before the loop calls the function Ready. If Ready
	// succeeds, the values count as good, and the loop passes them to the function Good. Good receives nil if no new values were on trial.
	Settle time.Duration
	Ready  func(context.Context) error
	Good   func(*keymirror.Snapshot)
	// OneAtATime delays each change until the program has run with its current values for the trial period in the field Settle. The values
	// before a change have then always passed their trial.
	OneAtATime bool
	Reporter   *report.Reporter

	// attemptAt is the time of the next attempt to deliver the keys. changedAt is the time of the first change that the loop has not read
	// yet. settledAt is the end of the trial period [Loop.Settle] for new values. Each is zero if it does not apply.
	attemptAt, changedAt, settledAt time.Time
	pause                           time.Duration
	problem                         string
	unproven                        *keymirror.Snapshot
	denied                          kv.Revision // the last result of deniedState
	accepted                        []keymirror.Read
	revision, unprovenRevision      kv.Revision  // revisions of the last keys that were read, and of unproven
	cluster                         kv.ClusterID // of these revisions
	prefixes, keys                  []string     // what the program is reported to read
	// overridden and unprovenOverridden are the results of [report.MarkOverridden] for the last good values and for those on trial.
	overridden, unprovenOverridden []string
}

// Run passes changed keys to the program until a change requires a restart of the program, or ctx ends. If [Loop.Ready] fails, Run returns
// its error. Calling Run again continues the loop.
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

// CheckReady calls [Loop.Ready], if it is set. Unless Ready fails, the program's current values then count as good.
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

// Record processes the result of an attempt to deliver the keys. The caller makes the first attempt itself, and passes its result to
// Record.
func (l *Loop) Record(r Result) {
	if r.Keys != nil {
		l.noteCluster(r.Keys)
	}
	// If the keys were only read again and have not changed, keep the revision that is reported to the cluster.
	if r.Keys != nil && (l.revision == 0 || r.New || !l.changedAt.IsZero()) {
		denied := deniedState(r.Keys)
		if r.Reason == "" || denied == 0 || denied != l.denied {
			l.revision = r.Keys.Revision()
		}
		l.denied = denied
	}
	l.attemptAt, l.changedAt = time.Time{}, time.Time{}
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
		// A template stops reading keys at its first error. So also report to the cluster the keys that the last successful attempt has
		// read.
		reads = slices.Concat(reads, l.accepted)
	}
	l.prefixes, l.keys = spansOf(reads)
	l.Reporter.Update(func(state *kv.ConfigReader) {
		l.describeReads(state)
		state.Rejected, state.Reason = 0, r.Reason
		if r.Reason != "" {
			state.Rejected = int64(l.revision)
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

// noteCluster resets the reported revisions if the cluster was restored or created again. In the new cluster, the old revisions
// would claim that the program has accepted values with which it has never run.
func (l *Loop) noteCluster(s *keymirror.Snapshot) {
	replaced := s.ClusterID() != l.cluster || s.Revision() < l.revision
	l.cluster = s.ClusterID()
	if replaced {
		l.revision, l.unprovenRevision = 0, 0
		l.Reporter.Update(func(state *kv.ConfigReader) { state.Revision = 0 })
	}
}

// deniedState returns a checksum of the keys in s if the store has refused one of the reads of s for lack of permission. Otherwise it
// returns 0. The loop retries such a read even if no key has changed. [Loop.Record] uses the checksum to recognize that a retry has found
// the same keys.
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

// AlsoReads adds the keys in s to the list of keys that the program is reported to read. They stay in the list until the program accepts
// the next change.
func (l *Loop) AlsoReads(s *keymirror.Snapshot) {
	l.accepted = append(l.accepted, s.Record().Reads...)
	l.prefixes, l.keys = spansOf(l.accepted)
	l.Reporter.Update(l.describeReads)
}

func (l *Loop) describeReads(state *kv.ConfigReader) {
	state.Prefixes = l.prefixes
	state.Keys = slices.Concat(l.keys, l.overridden)
}

// Started tells the loop that the program has started. The program must now run for the duration [Loop.Settle] before its configuration
// values count as good.
func (l *Loop) Started() { l.settledAt = time.Now().Add(l.Settle) }

// Settling reports whether the program is still in the trial period [Loop.Settle], after which its configuration values count as good.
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
			l.describeReads(state)
		})
	}
	l.unproven, l.settledAt = nil, time.Time{}
}

// Reject marks the program's new values as bad, while they are not yet known to be good. reason must not contain the values.
func (l *Loop) Reject(reason string) {
	if l.unproven != nil {
		l.Reporter.Update(func(state *kv.ConfigReader) { state.Rejected, state.Reason = int64(l.revision), reason })
	}
	l.unproven, l.settledAt = nil, time.Time{}
}
