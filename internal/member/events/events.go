// Package events reports the activity of a member to the observers of package observe, to the
// metrics of the server, and to the log of slow requests. API calls are measured with
// [Events.Begin] and [Events.End]. [Events.WrapMachine] and [Events.WrapObserver] report the work
// of the replica.
package events

import (
	"errors"
	"log/slog"
	"runtime/debug"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// Events distributes the events of one member. All methods are safe for concurrent use.
type Events struct {
	calls  callSettings // first, so that it starts a cache line
	Hub    observe.Hub
	log    *slog.Logger
	member uint64 // set by WrapMachine, then read only
	raft   raftState
	slow   slowLog
	// activity is nil until [Events.ObserveActivity].
	activity atomic.Pointer[diagnosis.Activity]
	// Times records when recent entries were written to the log and committed. It is allocated
	// separately, so that its frequent updates do not invalidate the CPU cache lines of the other
	// fields.
	Times *replica.EntryTimes
}

// callSettings contains the settings for measuring API calls. They are read at the start and at the
// end of every call, and rarely change. The struct fits into one CPU cache line.
type callSettings struct {
	epoch         time.Time     // when Events was created
	slowThreshold time.Duration // 0: slow calls are not logged
	// count is a callback that runs for each finished API call, before the observers are called.
	// See [Events.Listen].
	count atomic.Pointer[func(observe.API)]
	// These flags say what must be recorded:
	//   - enabled: API calls are measured.
	//   - api: an observer has set Observer.API.
	//   - traces: an observer has set Observer.Traced or Observer.Proposal.
	enabled, api, traces atomic.Bool
}

// New returns the Events of a member. API calls that take at least slowThreshold are logged. A
// slowThreshold of 0 turns this logging off.
func New(log *slog.Logger, observers []observe.Observer, slowThreshold time.Duration) *Events {
	e := &Events{log: log, Times: new(replica.EntryTimes)}
	e.calls.slowThreshold = slowThreshold
	e.calls.epoch = time.Now()
	e.Hub.OnPanic(func(name string, panicked any) {
		log.Error("a function that observes events panicked; further panics of observers are not logged",
			"event", name, "panic", panicked, "stack", string(debug.Stack()))
	})
	for _, o := range observers {
		e.Hub.Add(o)
	}
	return e
}

// now returns the current time. It is three times as fast as [time.Now], but ignores changes of the
// system clock.
func (c *callSettings) now() time.Time { return c.epoch.Add(time.Since(c.epoch)) }

// OnTiming calls the function setTiming immediately, and again whenever the observers change. The
// argument of setTiming is true if the duration of each stage of a proposal must be measured.
func (e *Events) OnTiming(setTiming func(bool)) {
	c := &e.calls
	e.Hub.OnChange(func(o *observe.Observer) {
		traces := o.Traced != nil || o.Proposal != nil
		reportsCalls := o.API != nil || c.count.Load() != nil
		stages := c.slowThreshold > 0 || reportsCalls || traces
		setTiming(stages)
		c.api.Store(o.API != nil)
		c.traces.Store(traces)
		c.enabled.Store(stages || o.Auth != nil || o.Limit != nil)
	})
}

// Listen adds the observer o, and returns a function that removes it.
//
// The optional callback "count" is a faster alternative to o.API. It receives the same events, but
// without their start time. It must not panic.
func (e *Events) Listen(o observe.Observer, count func(observe.API)) (stop func()) {
	first := false
	if count != nil {
		first = e.calls.count.CompareAndSwap(nil, &count)
	}
	if count != nil && !first { // only one function can be called in this faster way
		o.API = count
	}
	remove := e.Hub.Add(o)
	return func() {
		if first {
			e.calls.count.Store(nil)
		}
		remove()
	}
}

// Limit reports to observers that the limit l was reached, or is no longer reached.
func (e *Events) Limit(l observe.Limit) {
	if f := e.Hub.Load().Limit; f != nil {
		f(l)
	}
}

// limitNames maps errors to the names of the limits that caused them. The first matching entry is
// used, because ErrNoMemory also matches ErrNoSpace.
var limitNames = []struct {
	err  error
	name string
}{
	{err: kv.ErrOverloaded, name: "waiting"},
	{err: kv.ErrNoMemory, name: "memory"},
	{err: kv.ErrNoSpace, name: "space"},
	{err: kv.ErrTooManyClients, name: "request ids"},
	{err: kv.ErrTooManyUploads, name: "large values"},
	{err: kv.ErrRequestTooLarge, name: "request size"},
	{err: kv.ErrKeyTooLarge, name: "key size"},
	{err: kv.ErrTooManyOps, name: "operations"},
}

func limitOf(err error) string {
	for _, l := range limitNames {
		if errors.Is(err, l.err) {
			return l.name
		}
	}
	if kv.CodeOf(err) == kv.ResourceExhausted {
		return "other"
	}
	return ""
}
