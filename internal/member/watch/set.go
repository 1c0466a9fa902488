package watch

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// Member is the member that serves the watches.
type Member interface {
	// AdmitWatch validates and authorizes a watch request. It returns the client's identity, or nil
	// if the client may read all keys.
	//
	// If the request has no start revision, AdmitWatch first waits until all acknowledged writes
	// are applied.
	AdmitWatch(ctx context.Context, r *kv.WatchRequest) (*kv.Caller, error)
	// Stopped returns a channel that is closed when the member stops serving requests. StopReason
	// returns the reason.
	Stopped() <-chan struct{}
	StopReason() error
}

// Set contains the watches of a member.
type Set struct {
	member  Member
	state   *machine.Machine
	events  *observe.Hub
	woken   queue
	created time.Time

	mu   sync.Mutex
	open []*Watch
	// unread lists the watches that are currently reading events. It is a slice, because a map
	// would add 4 % to the CPU time per event.
	unread []unreadEvents
	future []*Watch // see startsInFuture
}

// unreadEvents describes the part of the history that a watch has not read yet. Compaction must not
// delete this part.
type unreadEvents struct {
	watch *Watch
	from  kv.Revision // oldest unread revision
}

// NewSet returns an empty Set.
func NewSet(m Member, state *machine.Machine, events *observe.Hub) *Set {
	return &Set{member: m, state: state, events: events, created: time.Now()}
}

func (s *Set) add(w *Watch) {
	isFuture := s.startsInFuture(w)
	s.mu.Lock()
	defer s.mu.Unlock()
	w.position = int32(len(s.open))
	s.open = append(s.open, w)
	if isFuture && len(s.future) < maxFuture {
		s.future = append(s.future, w)
	}
}

func (s *Set) remove(w *Watch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	end := len(s.open) - 1
	last := s.open[end]
	// The last watch takes the place of w.
	s.open[w.position] = last
	last.position = w.position
	s.open[end] = nil
	s.open = s.open[:end]
	s.future = slices.DeleteFunc(s.future, func(other *Watch) bool { return other == w })
}

// wakeBatch is the number of watches that [Set.Wake] wakes before it lets other goroutines run.
// Without these pauses, waking thousands of watches takes four times as long.
const wakeBatch = 128

// Wake wakes all watches.
func (s *Set) Wake() {
	s.mu.Lock()
	open := slices.Clone(s.open)
	s.mu.Unlock()
	for i, w := range open {
		w.Wake()
		if i%wakeBatch == wakeBatch-1 {
			runtime.Gosched()
		}
	}
}

// Run wakes all watches whenever access rights change or a snapshot replaces the state, until ctx
// ends. It does not notice when the member stops serving requests; the member then calls [Set.Wake]
// itself.
func (s *Set) Run(ctx context.Context) error {
	for {
		rights := s.state.AuthChanged()
		replaced := s.state.StateReplaced()
		s.Wake() // after the channels were read, so that no change is missed
		select {
		case <-ctx.Done():
			return nil
		case <-rights:
		case <-replaced:
		}
	}
}

func (s *Set) setUnread(w *Watch, from kv.Revision) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.unreadPosition == 0 {
		s.unread = append(s.unread, unreadEvents{watch: w})
		w.unreadPosition = int32(len(s.unread))
	}
	s.unread[w.unreadPosition-1].from = from
}

// clearUnread records that the watch w has finished reading events. Call it once, after one or more
// calls of setUnread.
func (s *Set) clearUnread(w *Watch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	end := len(s.unread) - 1
	last := s.unread[end]
	// The last element takes the place of w.
	s.unread[w.unreadPosition-1] = last
	last.watch.unreadPosition = w.unreadPosition
	s.unread[end] = unreadEvents{}
	w.unreadPosition = 0
	s.unread = s.unread[:end]
}

// OldestUnread returns the oldest revision that an open watch still has to read, or 0 if there is
// none.
func (s *Set) OldestUnread() (oldest kv.Revision) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, u := range s.unread {
		if oldest == 0 || u.from < oldest {
			oldest = u.from
		}
	}
	return oldest
}

// Stats returns the statistics of the watches.
func (s *Set) Stats() kv.WatchStats {
	out := kv.WatchStats{Open: s.state.WatcherCount()}
	if oldest := s.OldestUnread(); oldest != 0 {
		out.Lag = max(0, int64(s.state.NotifiedRevision()-oldest)+1)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	out.Behind = int64(len(s.unread))
	return out
}

// Parked returns the number of open watches, and how many of them are parked: they are idle, and no
// goroutine runs them. Tests use it.
func (s *Set) Parked() (open, idle int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range s.open {
		if w.state.Load() == parked {
			idle++
		}
	}
	return len(s.open), idle
}

// Lag describes a watch that has fallen behind. Lag.From is the first revision that it has not
// delivered.
type Lag struct {
	From      kv.Revision
	Revisions int64
	Address   string
}

// Lags maps each client's name to the lag of that client's slowest watch.
func (s *Set) Lags() map[string]Lag {
	current := s.state.NotifiedRevision()
	lags := map[string]Lag{}
	s.mu.Lock()
	unread := slices.Clone(s.unread)
	s.mu.Unlock()
	for _, u := range unread {
		name, address := events.ClientOf(u.watch.ctx)
		behind := int64(current - u.from)
		if name != "" && behind > lags[name].Revisions {
			lags[name] = Lag{From: u.from, Revisions: behind, Address: address}
		}
	}
	return lags
}
