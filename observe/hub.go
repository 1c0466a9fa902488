package observe

import (
	"slices"
	"sync"
	"sync/atomic"
)

// Hub passes events to any number of observers. The zero value is ready for use. All
// methods are safe for concurrent use.
//
//	if f := hub.Load().Lease; f != nil {
//		f(observe.Lease{…})
//	}
type Hub struct {
	combined atomic.Pointer[Observer] // nil without observers

	mu     sync.Mutex
	all    []*Observer
	change func(*Observer)

	panics atomic.Uint64
	report func(name string, panicked any)
}

// OnPanic sets a function that is called after the first panic of an observer. Call
// OnPanic before the first observer is added.
func (h *Hub) OnPanic(f func(name string, panicked any)) { h.report = f }

// OnChange sets a callback that runs once immediately, and then whenever an observer is added or
// removed. The callback receives one [Observer] that forwards events to all current observers.
// Calls do not overlap.
func (h *Hub) OnChange(f func(*Observer)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.change = f
	f(h.Load())
}

var none = [1]Observer{}

// Load returns one Observer that forwards events to all registered observers. The result is never
// nil. Its callback for a type of event is nil if no observer handles that type.
func (h *Hub) Load() *Observer {
	if o := h.combined.Load(); o != nil {
		return o
	}
	return &none[0]
}

// Add adds an observer, and returns a function that removes it. The removal does not wait for
// running calls of the observer.
func (h *Hub) Add(o Observer) (remove func()) {
	added := &o
	h.mu.Lock()
	defer h.mu.Unlock()
	h.all = append(h.all, added)
	h.combine()
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		if i := slices.Index(h.all, added); i >= 0 {
			h.all = slices.Delete(h.all, i, i+1)
			h.combine()
		}
	}
}

// Panics returns the number of panics of observers.
func (h *Hub) Panics() uint64 { return h.panics.Load() }

// combine updates the observer that [Hub.Load] returns, after observers were added or
// removed. The caller holds h.mu.
func (h *Hub) combine() {
	h.combined.Store(&Observer{
		API:   callAll(h, func(o *Observer) func(API) { return o.API }),
		Apply: callAll(h, func(o *Observer) func(Apply) { return o.Apply }),
		Traces: Traces{
			Traced:   callAll(h, func(o *Observer) func(API) { return o.Traced }),
			Proposal: callAll(h, func(o *Observer) func(Proposal) { return o.Proposal }),
		},
		State:      callAll(h, func(o *Observer) func(State) { return o.State }),
		Snapshot:   callAll(h, func(o *Observer) func(Snapshot) { return o.Snapshot }),
		Status:     callAll(h, func(o *Observer) func(Status) { return o.Status }),
		Disk:       callAll(h, func(o *Observer) func(Disk) { return o.Disk }),
		Transport:  callAll(h, func(o *Observer) func(Transport) { return o.Transport }),
		Membership: callAll(h, func(o *Observer) func(Membership) { return o.Membership }),
		Watch:      callAll(h, func(o *Observer) func(Watch) { return o.Watch }),
		Lease:      callAll(h, func(o *Observer) func(Lease) { return o.Lease }),
		Expiry:     callAll(h, func(o *Observer) func(Expiry) { return o.Expiry }),
		Compaction: callAll(h, func(o *Observer) func(Compaction) { return o.Compaction }),
		Auth:       callAll(h, func(o *Observer) func(Auth) { return o.Auth }),
		Limit:      callAll(h, func(o *Observer) func(Limit) { return o.Limit }),
		Backup:     callAll(h, func(o *Observer) func(Backup) { return o.Backup }),
	})
	if h.change != nil {
		h.change(h.Load())
	}
}

// callAll combines the observers' callbacks for events of type E into one function. It returns nil
// if no observer has such a callback.
func callAll[E Event](h *Hub, pick func(*Observer) func(E)) func(E) {
	var all []func(E)
	for _, o := range h.all {
		if f := pick(o); f != nil {
			all = append(all, f)
		}
	}
	if len(all) == 0 {
		return nil
	}
	return func(e E) {
		for _, f := range all {
			call(h, f, e)
		}
	}
}

// call calls f and recovers from its panic.
func call[E Event](h *Hub, f func(E), e E) {
	defer func() {
		if p := recover(); p != nil && h.panics.Add(1) == 1 && h.report != nil {
			h.report(e.Name(), p)
		}
	}()
	f(e)
}
