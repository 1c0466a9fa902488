package doctor

import (
	"cmp"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/kv"
)

// These constants limit the content of a [Record], so that it fits into a single response to another member.
const (
	maxEvents, maxSlow, maxFindings, maxPerKind = 500, 100, 300, 30
	maxText                                     = 400
)

// history is the stored part of a [Record].
type history struct {
	Saved    int64             `json:"saved_ms"`
	Events   []kv.ClusterEvent `json:"events"`
	Findings []episode         `json:"findings"`
	Slow     []kv.SlowRequest  `json:"slow_requests"`
}

// episode describes one period during which a problem existed. It contains the latest finding about the problem, and also the
// texts of the first finding, because the latest one may already describe the recovery from the problem.
type episode struct {
	kv.Finding
	FirstProblem string `json:"first_problem,omitempty"`
	FirstNext    string `json:"first_next,omitempty"`
	// Quiet is the time at which the measurements stopped finding the problem, in milliseconds since 1970. The problem is still reported
	// as current for some time after that; see [wiring.Linger]. Quiet is 0 while the measurements find the problem.
	Quiet int64 `json:"quiet_ms,omitempty"`
}

// Record stores the past events and the diagnosed problems of one member. Only the methods open, save and close wait for the disk.
type Record struct {
	mu      sync.Mutex
	history history
	names   map[string]string // of the members, by ID
	changed bool
	// started is the time at which this process has first called [Record.lock]. The field checked is the time of the latest
	// call. Only the field checked contains a reading of the monotonic clock.
	started int64
	checked time.Time
}

func now() int64 { return time.Now().UnixMilli() }

// maxClockStep is the largest jump of the system clock that a [Record] ignores. After a larger jump, the recorded times are
// corrected.
const maxClockStep = 5 * time.Second

// lock locks r.mu, and returns the current time in milliseconds since 1970.
func (r *Record) lock() int64 {
	r.mu.Lock()
	t := time.Now()
	if r.checked.IsZero() {
		r.started = t.UnixMilli()
	} else {
		byWallClock := t.Round(0).Sub(r.checked.Round(0))
		byMonotonicClock := t.Sub(r.checked)
		step := byWallClock - byMonotonicClock
		if step.Abs() > maxClockStep {
			r.followClock(step.Milliseconds())
		}
	}
	r.checked = t
	return t.UnixMilli()
}

// followClock corrects the recorded times after the system clock has jumped. The parameter step is the size of the jump in milliseconds.
// Only the times that this process has recorded are shifted. Times that were recorded with a wrong clock thereby become right when the
// clock is corrected.
func (r *Record) followClock(step int64) {
	move := func(times ...*int64) {
		for _, t := range times {
			if *t >= r.started && *t <= r.checked.UnixMilli() {
				*t += step
			}
		}
	}
	h := &r.history
	for i := range h.Events {
		move(&h.Events[i].Time)
	}
	for i := range h.Findings {
		move(&h.Findings[i].Began, &h.Findings[i].Ended, &h.Findings[i].Quiet)
	}
	for i := range h.Slow {
		move(&h.Slow[i].Time)
	}
	move(&h.Saved)
	r.started += step
	r.changed = true
}

func shorten(text string) string { return strings.ToValidUTF8(text[:min(len(text), maxText)], "") }

func appendBounded[T any](all []T, limit int, more ...T) []T {
	all = append(all, more...)
	return slices.Delete(all, 0, max(0, len(all)-limit))
}

// addEvent records an event. If the parameter repeats is true and the same message has already occurred often, the new event overwrites
// the latest event with that message. A flood of warnings would otherwise displace the event that shows their cause.
func (r *Record) addEvent(message, details string, repeats bool) {
	const recent, kept = 30, 5
	now := r.lock()
	defer r.mu.Unlock()
	events := r.history.Events
	count := 0
	last := 0
	for i := max(0, len(events)-recent); i < len(events) && repeats; i++ {
		if strings.HasPrefix(events[i].Text, message) {
			count = count + 1
			last = i
		}
	}
	if count >= kept {
		events = slices.Delete(events, last, last+1)
	}
	r.history.Events = appendBounded(events, maxEvents, kv.ClusterEvent{Time: now, Text: shorten(message + details)})
	r.changed = true
}

// RecordSlow adds a request.
func (r *Record) RecordSlow(s kv.SlowRequest) {
	r.lock()
	defer r.mu.Unlock()
	s.Caller = shorten(s.Caller)
	r.history.Slow = appendBounded(r.history.Slow, maxSlow, s)
	r.changed = true
}

// setCurrent records which problems exist now. It adds the new findings in current, and marks the recorded findings that are
// not in current as ended. If the field Ended is set in an element of current, the problem still counts as current, although
// the latest measurement has not found it.
func (r *Record) setCurrent(current []kv.Finding) {
	now := r.lock()
	defer r.mu.Unlock()
	all := r.history.Findings
	for i, e := range all {
		if e.Ended == 0 && !slices.ContainsFunc(current, func(f kv.Finding) bool { return problemOf(f) == problemOf(e.Finding) }) {
			all[i].Ended = cmp.Or(e.Quiet, now)
			r.changed = true
		}
	}
	for _, f := range current {
		lingers := f.Ended != 0
		f.Subject = shorten(f.Subject)
		f.Problem = shorten(f.Problem)
		f.Began = min(cmp.Or(f.Began, now), now)
		f.Ended = 0
		i := slices.IndexFunc(all, func(e episode) bool { return e.Ended == 0 && problemOf(e.Finding) == problemOf(f) })
		switch {
		case i < 0:
			var room bool
			all, room = makeRoom(all, f.Kind)
			if room {
				all = append(all, episode{Finding: f, FirstProblem: f.Problem, FirstNext: f.Next})
				r.changed = true
			}
		case lingers:
			all[i].Problem = f.Problem
			all[i].Quiet = cmp.Or(all[i].Quiet, now)
		default:
			all[i].Problem = f.Problem
			all[i].Next = f.Next
			all[i].Quiet = 0
		}
	}
	r.history.Findings = all
}

// makeRoom makes space in all for a new finding of the given kind, by removing a finding that has ended if a limit is reached.
// If this kind already has maxPerKind findings, only one of these can be removed, so that a frequent kind does not displace
// the others. ok is false if no finding can be removed.
func makeRoom(all []episode, kind string) (_ []episode, ok bool) {
	count := 0
	for _, f := range all {
		if f.Kind == kind {
			count++
		}
	}
	if count < maxPerKind && len(all) < maxFindings {
		return all, true
	}
	i := slices.IndexFunc(all, func(f episode) bool {
		mayDisplace := f.Kind == kind || count < maxPerKind
		return f.Ended != 0 && mayDisplace
	})
	if i < 0 {
		return all, false
	}
	return slices.Delete(all, i, i+1), true
}

// recurrence is a period before the present. If a current problem has also occurred within this period, these occurrences are always
// reported, even if the caller asks for a shorter period. This makes a crash loop visible.
const recurrence = 10 * time.Minute

// since returns a copy of the events, slow requests and problems of the last period d, and of all problems that still exist. It
// omits items with a time in the future, which an earlier run of the member has recorded with a wrong clock.
func (r *Record) since(d time.Duration) (h history) {
	now := r.lock()
	defer r.mu.Unlock()
	within := func(d time.Duration, t int64) bool {
		return d > 0 && t >= now-d.Milliseconds() && t <= now+maxClockStep.Milliseconds()
	}
	current := map[problem]bool{}
	for _, f := range r.history.Findings {
		if f.Ended == 0 {
			current[problemOf(f.Finding)] = true
		}
	}
	h.Saved = now
	h.Events = slices.DeleteFunc(slices.Clone(r.history.Events), func(e kv.ClusterEvent) bool { return !within(d, e.Time) })
	h.Slow = slices.DeleteFunc(slices.Clone(r.history.Slow), func(s kv.SlowRequest) bool { return !within(d, s.Time) })
	h.Findings = slices.DeleteFunc(slices.Clone(r.history.Findings), func(f episode) bool {
		hasRecurred := current[problemOf(f.Finding)] && within(recurrence, f.Ended)
		return f.Ended != 0 && !within(d, f.Ended) && !hasRecurred
	})
	return h
}

// Counts returns the number of problems that exist now, for each value of [kv.Finding.Kind].
func (r *Record) Counts() map[string]int {
	counts := map[string]int{}
	for _, f := range r.since(0).Findings {
		if f.Ended == 0 {
			counts[f.Kind]++
		}
	}
	return counts
}

// fileName is the file that stores the [Record]. The file runningName exists while the member runs, and so reveals a crash at
// the next start. A clean stop deletes that file, which is possible even on a full disk.
const fileName, runningName = "events.json", "running"

// open loads the events and findings that earlier runs of the member have saved in dir, and reports whether the previous run
// has crashed. A damaged file counts as empty.
func (r *Record) open(dir string) (crashed bool) {
	var old history
	if data, err := os.ReadFile(filepath.Join(dir, fileName)); err != nil || json.Unmarshal(data, &old) != nil {
		old = history{}
	}
	for i := range old.Findings {
		f := &old.Findings[i]
		f.Ended = max(f.Began, cmp.Or(f.Ended, f.Quiet, old.Saved))
	}
	_, err := os.Stat(filepath.Join(dir, runningName))
	_ = os.Mkdir(dir, 0o700) // without the directory, the history lasts until the stop
	_ = os.WriteFile(filepath.Join(dir, runningName), nil, 0o600)
	r.mu.Lock()
	defer r.mu.Unlock()
	old.Events = appendBounded(old.Events, maxEvents, r.history.Events...)
	r.history = old
	return err == nil
}

// save writes the record to a file in dir if the record has changed. While a problem exists, save also writes the file once
// per minute, so that the file shows after a crash how long the problem lasted.
func (r *Record) save(dir string) {
	lasts := len(r.Counts()) > 0
	now := r.lock()
	isOutdated := lasts && now-r.history.Saved > time.Minute.Milliseconds()
	if !r.changed && !isOutdated {
		r.mu.Unlock()
		return
	}
	r.changed = false
	r.history.Saved = now
	data, _ := json.Marshal(r.history) // texts and numbers
	r.mu.Unlock()
	path := filepath.Join(dir, fileName)
	// The file is not synced, because that would delay the syncs of the log.
	if os.WriteFile(path+".tmp", data, 0o600) != nil || os.Rename(path+".tmp", path) != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.changed = true
	}
}

func (r *Record) close(dir string) {
	r.addEvent("member stops", "", false)
	r.save(dir)
	_ = os.Remove(filepath.Join(dir, runningName)) // the directory may be gone
}
