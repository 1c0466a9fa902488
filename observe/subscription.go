package observe

import (
	"fmt"
	"slices"
	"sync/atomic"
)

// SubscriptionBuffer is the number of events that a [Subscription] buffers.
const SubscriptionBuffer = 1024

// Subscription receives events by name through a buffer. If the buffer is full, new events are
// dropped and counted, so a slow receiver never blocks the member.
type Subscription struct {
	events  chan Event
	names   map[string]bool // nil means all events
	dropped atomic.Uint64
	remove  func()
}

// Subscribe returns a subscription to the events with these names, or to all events if there
// are no names. It returns an error for an unknown name. Call Close at the end.
func (h *Hub) Subscribe(names ...string) (*Subscription, error) {
	s := &Subscription{events: make(chan Event, SubscriptionBuffer)}
	known := Names()
	for _, name := range names {
		if _, ok := slices.BinarySearch(known, name); !ok {
			return nil, fmt.Errorf("observe: unknown event name %q", name)
		}
		if s.names == nil {
			s.names = map[string]bool{}
		}
		s.names[name] = true
	}
	s.remove = h.Add(s.observer())
	return s, nil
}

// Events returns the channel of the events. They are in the order in which they occurred. The
// channel is never closed.
func (s *Subscription) Events() <-chan Event { return s.events }

// Dropped returns the number of events that were dropped because the buffer was full.
func (s *Subscription) Dropped() uint64 { return s.dropped.Load() }

// Close ends the subscription. Events in the buffer can still be received.
func (s *Subscription) Close() { s.remove() }

func (s *Subscription) observer() Observer {
	return Observer{
		API: enqueue[API](s, apiNames[1:]...), Apply: enqueue[Apply](s, applyNames[1:]...),
		Traces: Traces{Proposal: enqueue[Proposal](s, proposalName)}, State: enqueue[State](s, stateName),
		Snapshot: enqueue[Snapshot](s, snapshotNames[1:]...), Status: enqueue[Status](s, statusName),
		Disk: enqueue[Disk](s, diskNames[1:]...), Transport: enqueue[Transport](s, transportNames[1:]...),
		Membership: enqueue[Membership](s, membershipNames[1:]...), Watch: enqueue[Watch](s, watchNames[1:]...),
		Lease: enqueue[Lease](s, leaseNames[1:]...), Expiry: enqueue[Expiry](s, expiryName),
		Compaction: enqueue[Compaction](s, compactionName), Auth: enqueue[Auth](s, authNames[1:]...),
		Limit: enqueue[Limit](s, limitNames[1:]...), Backup: enqueue[Backup](s, backupName),
	}
}

// enqueue returns a callback that adds events of type E to the subscription's buffer. The arguments
// must list every name that such an event can have. If s subscribes to none of these names, enqueue
// returns nil.
func enqueue[E Event](s *Subscription, names ...string) func(E) {
	if s.names != nil && !slices.ContainsFunc(names, func(name string) bool { return s.names[name] }) {
		return nil
	}
	return func(e E) {
		if s.names != nil && !s.names[e.Name()] {
			return
		}
		select {
		case s.events <- e:
		default:
			s.dropped.Add(1)
		}
	}
}
