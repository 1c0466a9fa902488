package doctor

import (
	"cmp"
	"encoding/json"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/kv"
)

// The limits of a record. Together, they keep it below the size of one response between members.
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

// episode is the latest measurement of a finding, with the texts of its first one. The last one can already show the repair.
type episode struct {
	kv.Finding
	FirstProblem string `json:"first_problem,omitempty"`
	FirstNext    string `json:"first_next,omitempty"`
}

// Record contains the past of one member. Only open, save and close wait for the disk.
type Record struct {
	mu      sync.Mutex
	history history
	names   map[string]string // of the members, by ID
	changed bool
}

func now() int64 { return time.Now().UnixMilli() }

func shorten(text string) string { return strings.ToValidUTF8(text[:min(len(text), maxText)], "") }

func appendBounded[T any](all []T, limit int, more ...T) []T {
	all = append(all, more...)
	return slices.Delete(all, 0, max(0, len(all)-limit))
}

// addEvent lets a repeated warning replace its latest repetition, so that it cannot displace the cause.
func (r *Record) addEvent(message, details string, repeats bool) {
	const recent, kept = 30, 5
	r.mu.Lock()
	defer r.mu.Unlock()
	events, count, last := r.history.Events, 0, 0
	for i := max(0, len(events)-recent); i < len(events) && repeats; i++ {
		if strings.HasPrefix(events[i].Text, message) {
			count, last = count+1, i
		}
	}
	if count >= kept {
		events = slices.Delete(events, last, last+1)
	}
	r.history.Events, r.changed = appendBounded(events, maxEvents, kv.ClusterEvent{Time: now(), Text: shorten(message + details)}), true
}

// RecordSlow adds a request.
func (r *Record) RecordSlow(s kv.SlowRequest) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s.Caller = shorten(s.Caller)
	r.history.Slow, r.changed = appendBounded(r.history.Slow, maxSlow, s), true
}

func same(a kv.Finding) func(kv.Finding) bool {
	return func(b kv.Finding) bool {
		return a.Kind == b.Kind && shorten(a.Subject) == shorten(b.Subject) && b.Ended == 0
	}
}

// setCurrent begins and ends findings.
func (r *Record) setCurrent(current []kv.Finding) {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := r.history.Findings
	for i, f := range all {
		if f.Ended == 0 && !slices.ContainsFunc(current, same(f.Finding)) {
			all[i].Ended, r.changed = now(), true
		}
	}
	for _, f := range current {
		f.Subject, f.Problem, f.Began = shorten(f.Subject), shorten(f.Problem), cmp.Or(f.Began, now())
		room := false
		if i := slices.IndexFunc(all, func(e episode) bool { return same(f)(e.Finding) }); i >= 0 {
			all[i].Problem, all[i].Next = f.Problem, f.Next
		} else if all, room = makeRoom(all, f.Kind); room {
			all, r.changed = append(all, episode{f, f.Problem, f.Next}), true
		}
	}
	r.history.Findings = all
}

// makeRoom removes an ended finding if necessary. A flood of one kind displaces only its own kind.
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
	i := slices.IndexFunc(all, func(f episode) bool { return f.Ended != 0 && (f.Kind == kind || count < maxPerKind) })
	return slices.Delete(all, max(i, 0), i+1), i >= 0
}

// since returns a copy of the recent history, and all current findings.
func (r *Record) since(d time.Duration) (h history) {
	r.mu.Lock()
	defer r.mu.Unlock()
	h, first := r.history, now()-d.Milliseconds()
	if d == 0 {
		h.Events, h.Slow, first = nil, nil, math.MaxInt64
	}
	h.Saved = now()
	h.Events = slices.DeleteFunc(slices.Clone(h.Events), func(e kv.ClusterEvent) bool { return e.Time < first })
	h.Slow = slices.DeleteFunc(slices.Clone(h.Slow), func(s kv.SlowRequest) bool { return s.Time < first })
	h.Findings = slices.DeleteFunc(slices.Clone(h.Findings), func(f episode) bool { return f.Ended != 0 && f.Ended < first })
	return h
}

// Counts returns the number of current findings by kind.
func (r *Record) Counts() map[string]int {
	counts := map[string]int{}
	for _, f := range r.since(0).Findings {
		counts[f.Kind]++
	}
	return counts
}

// A clean stop removes the file runningName, which also works on a full disk.
const fileName, runningName = "events.json", "running"

// open adds the history of earlier runs, and reports whether the last one has crashed. A damaged file counts as empty.
func (r *Record) open(dir string) (crashed bool) {
	var old history
	if data, err := os.ReadFile(filepath.Join(dir, fileName)); err != nil || json.Unmarshal(data, &old) != nil {
		old = history{}
	}
	for i := range old.Findings {
		old.Findings[i].Ended = cmp.Or(old.Findings[i].Ended, old.Saved)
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

// save writes a changed history. A lasting finding is written each minute, so that its end is known after a crash.
func (r *Record) save(dir string) {
	lasts := len(r.Counts()) > 0
	r.mu.Lock()
	due := r.changed || lasts && now()-r.history.Saved > time.Minute.Milliseconds()
	if r.changed = false; due {
		r.history.Saved = now()
	}
	r.mu.Unlock()
	if !due {
		return
	}
	data, _ := json.Marshal(r.since(math.MaxInt64)) // texts and numbers
	path := filepath.Join(dir, fileName)
	// A sync would compete with those of the log.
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
