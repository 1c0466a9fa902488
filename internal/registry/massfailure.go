package registry

import (
	"maps"
	"time"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// A mass failure means that more than half of a service's healthy instances fail within
// failureWindow. The usual cause is a network problem, so the instances probably still work. The
// leader therefore "retains" them: it keeps them listed for clients.
const (
	// minInstances is how many healthy instances a service must have had for a failure to count as
	// a mass failure.
	minInstances  = 5
	failureWindow = 10 * time.Second
	// retainTTL is how long a service's instances stay listed after most of them have failed at
	// once. The promised maximum is five minutes; the ten seconds allow for keys that expire late.
	retainTTL = 5*time.Minute - 10*time.Second
)

// failure records that a healthy service instance failed its health check or lost its lease.
type failure struct {
	instance service.Instance
	at       time.Time
	revision kv.Revision
	up       int // the number of instances of the service that were still up after this failure
}

type failures struct {
	queue []*failure          // oldest first; also contains instances that have recovered
	byID  map[string]*failure // the entries of queue whose instances have not recovered

	retained map[string]bool // the IDs of the keys of the kind servicekey.Retained
	// deregistered contains the service instances that clients have removed on purpose. Unlike
	// failed instances, they must never stay listed.
	deregistered map[string]bool
}

func (f *failures) active() bool { return len(f.queue)+len(f.retained) > 0 }

func (f *failures) add(one *failure) {
	if len(f.retained) > 0 {
		return // further failures do not extend the five minutes
	}
	if f.byID == nil {
		f.byID = map[string]*failure{}
	}
	f.queue, f.byID[one.instance.ID] = append(f.queue, one), one
}

// forget removes instance failures, oldest first, while the predicate old returns true.
func (f *failures) forget(old func(*failure) bool) {
	for len(f.queue) > 0 && old(f.queue[0]) {
		if id := f.queue[0].instance.ID; f.byID[id] == f.queue[0] {
			delete(f.byID, id)
		}
		f.queue[0], f.queue = nil, f.queue[1:]
	}
	if !f.active() {
		f.queue, f.byID, f.deregistered = nil, nil, nil
	}
}

func (f *failures) setRetained(id string, exists bool) {
	if !exists {
		delete(f.retained, id)
		delete(f.deregistered, id)
		return
	}
	if f.retained == nil {
		f.retained = map[string]bool{}
	}
	f.retained[id], f.queue, f.byID = true, nil, nil
}

func (f *failures) setDeregistered(id string) {
	if f.deregistered == nil {
		f.deregistered = map[string]bool{}
	}
	f.deregistered[id] = true
	delete(f.byID, id)
}

// isMassFailure reports whether more than half of the service's healthy instances have failed
// recently (see failureWindow). The result is false if the service had fewer than minInstances
// healthy instances.
func (s *serviceState) isMassFailure() bool {
	failed := len(s.failures.byID)
	if failed == 0 {
		return false
	}
	// If more instances were up at the time of the last failure, use that number. Otherwise,
	// deregistering healthy instances could make it look as if most instances had failed.
	up := max(s.up, s.failures.queue[len(s.failures.queue)-1].up)
	return failed+up >= minInstances && failed > up
}

// isRetained reports whether a failed service instance should stay listed for clients. This happens
// when most instances of a service fail at once. [service.Check.RemoveAfter] does not remove such
// an instance. The caller holds m.mu.
func (m *mirror) isRetained(ref servicekey.Ref) bool {
	s := m.services[ref.Service]
	return s != nil && (s.failures.retained[ref.ID] || s.failures.byID[ref.ID] != nil && s.isMassFailure())
}

// forgetOld removes the failures of a service that are older than failureWindow. The caller holds
// m.mu.
func (m *mirror) forgetOld(s *serviceState) {
	now := time.Now()
	s.failures.forget(func(f *failure) bool { return now.Sub(f.at) > failureWindow })
	if !s.isMassFailure() {
		return
	}
	// Forget the failures that are old according to the log's timestamps. The local clock is not
	// enough: failures that a restarted member replays from its log would look new.
	oldest := m.member.RevisionAt(m.member.Status().Time - kv.Time(failureWindow.Milliseconds()))
	s.failures.forget(func(f *failure) bool { return f.revision <= oldest })
}

// retention contains the writes that save or delete copies of failed service instances. The copies
// keep the instances listed when most instances of a service fail at once; see
// [service.Service.MassFailure].
type retention struct {
	ops           []kv.Op
	starts, ends  bool // whether the operations start or end a mass failure
	failed, total int  // the numbers of instances when the mass failure starts
}

// planRetention returns the writes that keep a service's instances listed when most of them fail at
// once. After the service has recovered, it returns the deletes that clean up. The caller holds
// m.mu.
func (m *mirror) planRetention(name string) (r retention) {
	s := m.services[name]
	if s == nil {
		return r
	}
	f := &s.failures
	if len(f.retained) > 0 {
		remove := f.deregistered
		r.ends = 2*s.up >= len(f.retained)
		if r.ends {
			remove = f.retained
		}
		for id := range remove { // the order has no effect
			if f.retained[id] {
				r.ops = append(r.ops, kv.Op{Kind: kv.OpDelete, Key: servicekey.Ref{Service: name, ID: id}.RetainedKey()})
			}
		}
		return r
	}
	m.forgetOld(s)
	if !s.isMassFailure() {
		return r
	}
	r.starts, r.failed, r.total = true, len(f.byID), len(f.byID)+s.up
	for _, in := range m.lastHealthy(name) {
		ref := servicekey.Ref{Service: name, ID: in.ID}
		put := kv.Op{Kind: kv.OpPut, Key: ref.RetainedKey(), Value: in.Value(), TTL: retainTTL}
		r.ops = append(r.ops, conditional(put, unchanged(ref.MaintenanceKey(), 0)))
	}
	return r
}

// lastHealthy returns the instances of a service that are up or failed recently. m.mu must be held.
func (m *mirror) lastHealthy(name string) (all []service.Instance) {
	for _, f := range m.services[name].failures.byID { // the order has no effect
		all = append(all, f.instance)
	}
	for _, in := range m.catalog.Service(name).Instances {
		if in.State == service.Up {
			all = append(all, in)
		}
	}
	return all
}

// forgetFailures deletes the records of old failures of service instances. It also deletes a
// service from m.services if no instances and no failure records remain. m.mu must be held.
func (m *mirror) forgetFailures() {
	for name, s := range m.services { // the order has no effect
		m.forgetOld(s)
		if len(s.created) == 0 && !s.failures.active() {
			delete(m.services, name)
		} else if len(s.failures.retained) == 0 && !s.isMassFailure() {
			s.failures.deregistered = nil // no retained copy exists or will be written
		}
	}
	maps.DeleteFunc(m.crashes.unrecorded, func(_ servicekey.Ref, e expiry) bool { return !m.isRecent(e) })
	m.forgotten = time.Now()
}
