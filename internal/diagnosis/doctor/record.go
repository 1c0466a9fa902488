package doctor

import (
	"cmp"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/sys/redact"
	"github.com/concord-kv/concord/kv"
)

// These constants limit the content of a [Record], so that it fits into a single response to
// another member.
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
	Addrs    PeerAddrs         `json:"peer_addrs,omitzero"`
	Version  string            `json:"version,omitempty"` // see LastVersion
}

// episode is one period during which a problem existed. The embedded Finding is the latest
// description of the problem. The first description is kept too, because the latest may say only
// how the problem ended.
type episode struct {
	kv.Finding
	FirstProblem  string `json:"first_problem,omitempty"`
	FirstEvidence string `json:"first_evidence,omitempty"`
	FirstNext     string `json:"first_next,omitempty"`
	// Quiet is the time at which the problem disappeared, in Unix milliseconds, or 0 if it is still
	// present. The problem is still shown for a while after this time; see [diagnosis.Linger].
	Quiet int64 `json:"quiet_ms,omitempty"`
}

// Record stores the past events and the diagnosed problems of one member. Only the methods open,
// save and close wait for the disk.
type Record struct {
	warnings warnings
	dialed   dialed
	join     atomic.Pointer[refusedJoin]            // the latest, or nil
	crash    atomic.Pointer[Crash]                  // of the previous process, or nil
	server   atomic.Pointer[diagnosis.Examinations] // nil until [Doctor.Attach]

	mu      sync.Mutex
	history history
	names   map[string]string // of the members, by ID
	changed bool
	// The field started is when this process first used the Record, in Unix milliseconds. The field
	// checked is when it last checked for a jump of the wall clock, and must include a monotonic
	// clock reading.
	started int64
	checked time.Time
}

func now() int64 { return time.Now().UnixMilli() }

// maxClockStep is the largest jump of the system clock that a [Record] ignores. After a larger
// jump, the recorded times are corrected.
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

// followClock is called after the system clock has jumped by the given number of milliseconds. It
// shifts the times that this process has recorded by the same amount. Correcting a wrong clock thus
// also corrects these times.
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

// addEvent records an event. If repeats is true, the message may occur often, and only a few recent
// copies of it are kept.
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
	// If the message was recorded too often recently, delete its latest copy. A flood of warnings
	// must not push the event that caused them out of the list.
	if count >= kept {
		events = slices.Delete(events, last, last+1)
	}
	r.history.Events = appendBounded(events, maxEvents, kv.ClusterEvent{Time: now, Text: redact.Keys(shorten(message + details))})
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

// setCurrent records the given problems as ongoing, and marks all other recorded problems as ended.
func (r *Record) setCurrent(current []kv.Finding) {
	now := r.lock()
	defer r.mu.Unlock()
	all := r.history.Findings
	for i := range current {
		current[i].Subject = shorten(current[i].Subject)
	}
	for i, e := range all {
		if e.Ended == 0 && !slices.ContainsFunc(current, func(f kv.Finding) bool { return diagnosis.IDOf(f) == diagnosis.IDOf(e.Finding) }) {
			all[i].Ended = cmp.Or(e.Quiet, now)
			all[i].Detail = ""
			r.changed = true
		}
	}
	for _, f := range current {
		// A problem lingers if the latest check no longer saw it, but it is still being reported.
		// Such a problem is recorded as ongoing.
		lingers := f.Ended != 0
		f.Problem = redact.Keys(shorten(f.Problem))
		f.Evidence = redact.Keys(shorten(f.Evidence))
		f.Began = min(cmp.Or(f.Began, now), now)
		f.Ended = 0
		i := slices.IndexFunc(all, func(e episode) bool { return e.Ended == 0 && diagnosis.IDOf(e.Finding) == diagnosis.IDOf(f) })
		if i < 0 {
			var room bool
			all, room = makeRoom(all, f.Kind)
			if !room {
				continue
			}
			i = len(all)
			all = append(all, episode{Finding: f, FirstProblem: f.Problem, FirstEvidence: f.Evidence, FirstNext: f.Next})
			r.changed = true
		}
		all[i].Severity = f.Severity
		all[i].Problem = f.Problem
		all[i].Evidence = f.Evidence
		all[i].Cause = f.Cause
		all[i].Detail = shorten(f.Detail)
		if lingers {
			all[i].Quiet = cmp.Or(all[i].Quiet, now)
		} else {
			diagnosis.Advise(&all[i].Finding, f.Next, f.Command)
			all[i].Quiet = 0
		}
	}
	r.history.Findings = all
}

// makeRoom makes space for a new problem, if necessary by removing a resolved one. It reports
// whether there is space.
func makeRoom(all []episode, kind string) (_ []episode, ok bool) {
	count := 0
	for _, f := range all {
		if f.Kind == kind {
			count++
		}
	}
	// The limit per kind keeps one frequent kind of problem from filling the list.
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

// recurrence is how far 'concord doctor' looks back for earlier occurrences of a current problem,
// even if the user has asked for a shorter period. This reveals repeated problems, such as a crash
// loop.
const recurrence = 10 * time.Minute

// since returns a copy of the events, slow requests and problems of the given recent period.
// Ongoing problems are always included.
func (r *Record) since(d time.Duration) (h history) {
	now := r.lock()
	defer r.mu.Unlock()
	within := func(d time.Duration, t int64) bool {
		// Reject times in the future. They were recorded by an earlier run with a wrong clock.
		return d > 0 && t >= now-d.Milliseconds() && t <= now+maxClockStep.Milliseconds()
	}
	current := map[kinds.ID]bool{}
	for _, f := range r.history.Findings {
		if f.Ended == 0 {
			current[diagnosis.IDOf(f.Finding)] = true
		}
	}
	h.Saved = now
	h.Events = slices.DeleteFunc(slices.Clone(r.history.Events), func(e kv.ClusterEvent) bool { return !within(d, e.Time) })
	h.Slow = slices.DeleteFunc(slices.Clone(r.history.Slow), func(s kv.SlowRequest) bool { return !within(d, s.Time) })
	h.Findings = slices.DeleteFunc(slices.Clone(r.history.Findings), func(f episode) bool {
		hasRecurred := current[diagnosis.IDOf(f.Finding)] && within(recurrence, f.Ended)
		return f.Ended != 0 && !within(d, f.Ended) && !hasRecurred
	})
	return h
}

// Counts returns the number of problems that exist now, for each value of [kv.Finding.Kind].
// The metric shows the severity of the kind, so a member that may be restarting does not count.
func (r *Record) Counts() map[string]int {
	counts := map[string]int{}
	for _, f := range r.since(0).Findings {
		isExcused := f.Severity == kv.SeverityInfo && kinds.Of(f.Kind).Severity != kv.SeverityInfo
		if f.Ended == 0 && !isExcused {
			counts[f.Kind]++
		}
	}
	return counts
}

// The diagnosis directory contains these files:
//   - fileName stores the [Record].
//   - runningName reveals a crash if it still exists at the next start. A clean stop deletes it,
//     which works even on a full disk.
const fileName, runningName = "events.json", "running"

// readHistory reads the record in dir. A damaged file counts as empty.
func readHistory(dir string) (h history) {
	if data, err := os.ReadFile(filepath.Join(dir, fileName)); err != nil || json.Unmarshal(data, &h) != nil {
		return history{}
	}
	return h
}

// open loads the events and findings that earlier runs of the member have saved in dir, and reports
// whether the previous run has crashed.
func (r *Record) open(dir string) (crashed bool) {
	old := readHistory(dir)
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

// save writes r to a file in dir if r has changed. During an ongoing problem, it also writes the
// file once per minute. After a crash, the file then shows how long the problem lasted.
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
	data, _ := json.Marshal(r.history.withoutDetails()) // texts and numbers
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
