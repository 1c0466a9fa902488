// Package stats collects the statistics of a member: counters, the history of its commit index, and
// the resources that its process uses.
package stats

import (
	"sync"
	"time"

	"github.com/concord-kv/concord/kv"
)

// These constants size the two ring buffers in which a [History] keeps the member's statistics. One
// holds every sample of the last 6 seconds. The other holds one sample per 10 seconds for the last
// 10 minutes.
const (
	SampleInterval                = 100 * time.Millisecond
	recentSamples                 = 64
	oldInterval, maxOldSamples    = 10 * time.Second, 60
	LastMinute, LastTwentySeconds = 6, 2 // arguments of [History.RecentWrites]
)

// CommitSample records a past value of the commit index, and how long ago that value was current.
type CommitSample struct {
	Index kv.Index      `json:"i"`
	Ago   time.Duration `json:"a"`
}

// History records the commit index and the latency of log writes over time. Recording does not
// allocate memory. All methods are safe for concurrent use.
type History struct {
	mu          sync.Mutex
	started     time.Time // time of the first sample
	recent      [recentSamples]sample
	recentCount int // samples ever written to recent; sample i is at i % recentSamples
	old         [maxOldSamples]sample
	writes      [maxOldSamples]kv.DurationHistogram // all log writes until the old sample at the same position
	oldCount    int

	leaderlessSince time.Time // zero while a leader is known
}

type sample struct {
	index kv.Index
	at    time.Time
}

// Record adds a sample: the commit index, whether a leader is known, and the latencies of all log
// writes so far. Call it every [SampleInterval].
func (h *History) Record(now time.Time, commit kv.Index, hasLeader bool, writes *kv.DurationRecorder) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.started.IsZero() {
		h.started = now
	}
	s := sample{index: commit, at: now}
	h.recent[h.recentCount%recentSamples] = s
	h.recentCount++
	if h.oldCount == 0 || now.Sub(h.old[(h.oldCount-1)%maxOldSamples].at) >= oldInterval {
		i := h.oldCount % maxOldSamples
		h.old[i] = s
		h.writes[i] = writes.Load()
		h.oldCount++
	}
	switch {
	case hasLeader:
		h.leaderlessSince = time.Time{}
	case h.leaderlessSince.IsZero():
		h.leaderlessSince = now
	}
}

// LeaderlessFor returns how long the member has had no leader, or 0 if a leader is known.
func (h *History) LeaderlessFor(now time.Time) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.leaderlessSince.IsZero() {
		return 0
	}
	return now.Sub(h.leaderlessSince)
}

// Uptime returns the time since the first sample.
func (h *History) Uptime(now time.Time) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.started.IsZero() {
		return 0
	}
	return now.Sub(h.started)
}

// Commits returns the commit indexes that were recorded during the last 10 minutes, each with its
// age, oldest first.
func (h *History) Commits(now time.Time) []CommitSample {
	h.mu.Lock()
	defer h.mu.Unlock()
	out := make([]CommitSample, 0, recentSamples+maxOldSamples)
	firstRecent := now
	if h.recentCount > 0 {
		firstRecent = h.recent[max(0, h.recentCount-recentSamples)%recentSamples].at
	}
	for i := max(0, h.oldCount-maxOldSamples); i < h.oldCount; i++ {
		if s := h.old[i%maxOldSamples]; s.at.Before(firstRecent) {
			out = append(out, CommitSample{Index: s.index, Ago: now.Sub(s.at)})
		}
	}
	for i := max(0, h.recentCount-recentSamples); i < h.recentCount; i++ {
		s := h.recent[i%recentSamples]
		out = append(out, CommitSample{Index: s.index, Ago: now.Sub(s.at)})
	}
	return out
}

// Delay returns how long the oldest committed entry has waited to be applied, or 0 if all are
// applied. applied is the last index that the member has applied. commits is the leader's commit
// history.
func Delay(commits []CommitSample, applied kv.Index) time.Duration {
	for _, s := range commits {
		if s.Index > applied {
			return s.Ago
		}
	}
	return 0
}

// RecentWrites returns the latencies of the log writes in the given number of recent 10-second
// intervals. The current, incomplete interval counts as one. If the member has not run that long,
// the result covers all its writes.
func (h *History) RecentWrites(writes *kv.DurationRecorder, intervals int) kv.DurationHistogram {
	all := writes.Load()
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.oldCount <= intervals {
		return all
	}
	return all.Since(&h.writes[(h.oldCount-intervals)%maxOldSamples])
}
