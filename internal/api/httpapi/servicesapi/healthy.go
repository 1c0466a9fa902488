package servicesapi

import (
	"bytes"
	"crypto/sha256"
	"reflect"
	"slices"
	"sync"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/service"
)

// healthyList contains the healthy instances of a service, and their recent changes. All streams of
// differences share it. Its methods are safe for concurrent use.
type healthyList struct {
	updater *updater // set before the list is published

	mu          sync.Mutex
	byID        map[string]*listed
	bytes       int64 // the size of all instances as JSON
	massFailure bool
	log         []change // the latest changes; an element is never overwritten
	version     int64    // the number of all changes so far
}

// listed is one state of a healthy instance. It never changes.
type listed struct {
	instance service.Instance
	text     []byte // as JSON
	hash     [sha256.Size]byte
}

// size returns the size of the instance as JSON, or 0 if l is nil.
func (l *listed) size() int64 {
	if l == nil {
		return 0
	}
	return int64(len(l.text))
}

// change contains two states of one instance. nil means that the instance is not listed.
type change struct{ before, after *listed }

// minLog is the number of changes that the log of a small service retains.
const minLog = 64

func newHealthyList() *healthyList { return &healthyList{byID: map[string]*listed{}} }

func (l *healthyList) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.byID)
}

// apply reports whether u has changed the list.
func (l *healthyList) apply(u update) (changed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.version
	if u.complete {
		u.others = l.missingIn(u.healthy)
	}
	for _, id := range u.others {
		if l.byID[id] != nil {
			l.set(id, nil)
		}
	}
	for _, in := range u.healthy {
		if old := l.byID[in.ID]; old == nil || !reflect.DeepEqual(old.instance, in) {
			text, _ := wire.EncodeJSON(in) // never fails for this type
			text = bytes.TrimSpace(text)
			l.set(in.ID, &listed{instance: in, text: text, hash: sha256.Sum256(text)})
		}
	}
	// A stream that has missed more changes than there are instances receives all instances.
	if keep := max(len(l.byID), minLog); len(l.log) > 2*keep {
		l.log = slices.Clone(l.log[len(l.log)-keep:])
	}
	changed = l.version != before || l.massFailure != u.massFailure
	l.massFailure = u.massFailure
	return changed
}

// missingIn returns the IDs of the listed instances that are not among the given ones. The caller
// holds l.mu.
func (l *healthyList) missingIn(instances []service.Instance) (missing []string) {
	present := make(map[string]bool, len(instances))
	for i := range instances {
		present[instances[i].ID] = true
	}
	for id := range l.byID { // the order has no effect
		if !present[id] {
			missing = append(missing, id)
		}
	}
	return missing
}

// set replaces an instance, or removes it if after is nil. The caller holds l.mu.
func (l *healthyList) set(id string, after *listed) {
	before := l.byID[id]
	if after == nil {
		delete(l.byID, id)
	} else {
		l.byID[id] = after
	}
	l.bytes += after.size() - before.size()
	l.log = append(l.log, change{before: before, after: after})
	l.version++
}

// noVersion is the version of a stream that has sent no event.
const noVersion = -1

// missed contains what a stream needs to reach the current version of a [healthyList].
type missed struct {
	reset       bool // the changes start from an empty list
	changes     []change
	massFailure bool
	version     int64
}

// after returns the changes after a version.
func (l *healthyList) after(version int64) missed {
	l.mu.Lock()
	defer l.mu.Unlock()
	changes, ok := l.logAfter(version)
	if !ok {
		changes = make([]change, 0, len(l.byID))
		for _, in := range l.byID { // the order has no effect
			changes = append(changes, change{after: in})
		}
	}
	return missed{reset: !ok, changes: changes, massFailure: l.massFailure, version: l.version}
}

// bytesAfter returns the size of the instances that a stream with this version must send.
func (l *healthyList) bytesAfter(version int64) (n int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	changes, ok := l.logAfter(version)
	if !ok {
		return l.bytes
	}
	for _, c := range changes {
		n += c.after.size()
	}
	return n
}

// logAfter returns the changes after a version, if the log has all of them. The caller holds l.mu.
func (l *healthyList) logAfter(version int64) (_ []change, ok bool) {
	first := l.version - int64(len(l.log))
	if version < first {
		return nil, false
	}
	return l.log[version-first:], true
}
