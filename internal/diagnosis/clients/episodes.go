package clients

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/kv"
)

// maxEpisodes limits the number of problems (see [episode]) that are tracked separately for
// 'concord doctor', so that failing requests from many addresses cannot use much memory. It applies
// to each share; see [shareOf].
const maxEpisodes = 256

// episode groups repeated occurrences of one problem for 'concord doctor', such as the refused
// requests of one caller.
type episode struct {
	kv.Finding
	first, last time.Time
	count, sum  int64
	seconds     int           // in how many different seconds the problem has occurred
	gap         time.Duration // the pause before the latest of these seconds
	pause       time.Duration // the latest gap of at least minPeriod
	isPeriodic  bool          // the last two pauses were equally long, as those of a scraper or a cron job
	keep        time.Duration // if set, how long the problem is current after its last occurrence
	isRare      bool          // too few errors for a warning
	explained   string        // the cause of the refusal that the detail explains
	matters     bool
	isOverflow  bool // it counts all subjects that have found no room
	// format, if set, returns the Problem. It saves formatting a text for each occurrence.
	format func(count int64) string
}

// lasts reports whether the same problem, such as a refused request, has occurred many times. The
// cause is then probably a program that keeps failing, and not a person who has mistyped a command.
func (e *episode) lasts() bool {
	isFlood := e.count >= 50
	isRepeated := e.count >= 5 && e.last.Sub(e.first) >= 2*time.Second
	return isFlood || isRepeated
}

// persists is like lasts, but ignores a burst, such as the errors during one election.
func (e *episode) persists() bool { return e.seconds >= 5 }

// isOverdue reports whether the problem should have occurred again by now. It allows for a client
// that doubles its pause after each attempt.
func (e *episode) isOverdue() bool {
	const shortest, longest = 5 * time.Second, 150 * time.Second // gRPC pauses for up to 144 s
	return time.Since(e.last) > max(e.keep, min(max(3*e.gap, shortest), longest))
}

func (e *episode) hasEnded(isCrowded bool) bool {
	if !e.matters && !isCrowded { // it may turn out to be periodic
		return time.Since(e.last) > maxPeriod
	}
	isAwaited := e.matters && !e.isOverdue()
	return time.Since(e.last) > diagnosis.Linger && !isAwaited
}

// The bounds for the pauses of a periodic problem.
const minPeriod, maxPeriod = 5 * time.Second, 150 * time.Second

// notePause records the time since the previous occurrence. After a long pause, the
// count starts again, so that rare errors do not add up to a finding.
func (e *episode) notePause(now time.Time) {
	pause := now.Sub(e.last)
	if pause < minPeriod {
		return
	}
	e.isPeriodic = (pause - e.pause).Abs() < pause/20
	e.pause = pause
	isEstablished := e.matters && !e.isRare
	if pause > diagnosis.Linger && !isEstablished {
		e.first, e.Began = now, now.UnixMilli()
		e.count, e.sum, e.seconds = 0, 0, 0
	}
}

type episodes struct {
	mu   sync.Mutex
	all  map[[3]string]*episode
	used map[string]int // the number of episodes in each share
}

// shareOf gives each occasional kind its own share of the episodes. All other kinds have one
// together.
func shareOf(kind string) string {
	if kinds.Has(kind, kinds.Occasional) {
		return kind
	}
	return ""
}

// add counts one occurrence of a problem for 'concord doctor'. The callback must fill in the
// problem's description and advice, and return whether it is worth reporting.
func (s *episodes) add(kind, subject, reason string, amount int64, describe func(*episode) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	id, now := [3]string{kind, subject, reason}, time.Now()
	if s.all[id] == nil && s.used[shareOf(kind)] >= maxEpisodes {
		if kinds.Has(kind, kinds.Occasional) { // single errors of many callers must not add up to a finding
			return
		}
		id = [3]string{kind} // all further subjects share one episode per kind
	}
	e := s.all[id]
	if e == nil {
		e = &episode{Finding: kv.NewFinding(kind, id[1], "", ""), first: now, last: now, seconds: 1}
		e.Began, s.all[id] = now.UnixMilli(), e
		e.isOverflow = id[1] != subject
		s.used[shareOf(kind)]++
	}
	e.notePause(now)
	if now.Unix() != e.last.Unix() {
		e.seconds++
		e.gap = now.Sub(e.last)
	}
	e.last, e.count, e.sum = now, e.count+1, e.sum+amount
	e.matters = describe(e)
}

func (s *episodes) remove(kind, subject, reason string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if id := [3]string{kind, subject, reason}; s.all[id] != nil {
		delete(s.all, id)
		s.used[shareOf(kind)]--
	}
}

// Findings returns the problems that 'concord doctor' reports about the callers of this server,
// such as repeatedly refused requests. The most frequent problem is first.
func (o *Observer) Findings() (found []kv.Finding) {
	s := &o.episodes
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, e := range s.all { // any order will do
		isCrowded := s.used[shareOf(e.Kind)] > maxEpisodes/2
		if e.hasEnded(isCrowded) {
			delete(s.all, id)
			s.used[shareOf(e.Kind)]--
		}
	}
	byFrequency := func(a, b *episode) int { return cmp.Or(cmp.Compare(b.count, a.count), a.first.Compare(b.first)) }
	for _, e := range slices.SortedFunc(maps.Values(s.all), byFrequency) {
		if !e.matters {
			continue
		}
		f := e.Finding
		if e.format != nil {
			f.Problem = e.format(e.count)
		}
		if e.isRare {
			f.Kind, f.Severity = kinds.StrayRequests, kv.SeverityInfo
			diagnosis.AddEvidence(&f, "this repeats every %v", e.pause.Round(time.Second))
		}
		if e.isOverflow {
			diagnosis.AddEvidence(&f, "many further callers count together")
		}
		if e.isOverdue() {
			f.Ended = e.last.UnixMilli() // the finding lingers
		}
		found = append(found, f)
	}
	return found
}
