package coord

import (
	"cmp"
	"math/rand/v2"
	"sync"
)

// SharedClaims lets the concurrent claims of one process try different jobs, in the order of their
// queue; see [Proxy.Claims]. It only saves requests: the store decides which worker receives a job.
// The zero value is ready for use, and one value can serve all queues.
type SharedClaims struct {
	mu       sync.Mutex
	searches int    // running calls of Queue.claim
	ended    uint64 // number of attempts that have ended
	// The maps contain the latest attempts, by the entry of the job. When recent is full, it
	// replaces older.
	recent, older map[string]*claimAttempt
}

const maxRecentAttempts = 4096

// claimAttempt is one attempt to claim a job.
type claimAttempt struct {
	entry string
	done  chan struct{}
	// number is the value of SharedClaims.ended after this attempt, or 0 while it runs.
	// SharedClaims.mu guards it.
	number uint64
}

// endedBy reports whether a is among the first n attempts that have ended.
func (a *claimAttempt) endedBy(n uint64) bool { return a.number != 0 && a.number <= n }

func (s *SharedClaims) beginSearch() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.searches++
}

func (s *SharedClaims) endSearch() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.searches--
	if s.searches == 0 {
		s.recent = nil
		s.older = nil
	}
}

// endedAttempts returns the number of attempts whose result a read that starts now will show.
func (s *SharedClaims) endedAttempts() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ended
}

// freeJobs are the jobs that had no claim in a read of a queue.
type freeJobs struct {
	entries []string
	// complete is true if the read has reached the end of the queue.
	complete bool
	// seen is the result of [SharedClaims.endedAttempts] before the read.
	seen uint64
}

// begin starts an attempt for a random one of the first jobs that no concurrent attempt has. window
// is their number. If it needs further jobs, own is nil, and other is one of the attempts that have
// the jobs, if any.
func (s *SharedClaims) begin(free *freeJobs, window int) (own, other *claimAttempt) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var candidates []string
	for _, entry := range free.entries {
		a := cmp.Or(s.recent[entry], s.older[entry])
		if a != nil && !a.endedBy(free.seen) {
			other = a
			continue
		}
		candidates = append(candidates, entry)
		if len(candidates) == window {
			break
		}
	}
	needsMore := len(candidates) < window && !free.complete
	if len(candidates) == 0 || needsMore {
		return nil, other
	}
	if s.recent == nil || len(s.recent) == maxRecentAttempts {
		s.older = s.recent
		s.recent = map[string]*claimAttempt{}
	}
	own = &claimAttempt{entry: candidates[rand.N(len(candidates))], done: make(chan struct{})}
	s.recent[own.entry] = own
	return own, nil
}

func (s *SharedClaims) end(a *claimAttempt) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended++
	a.number = s.ended
	close(a.done)
}
