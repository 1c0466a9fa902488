package registry

import (
	"encoding/json"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/internal/registry/target"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// mirror is an in-memory copy of the keys of the service registry. It also records which changed
// health checks and services the [checker] and the [supervisor] still have to process.
type mirror struct {
	// Set by newMirror, then read only.
	member         Member
	wakeChecker    chan struct{}
	wakeSupervisor chan struct{}

	loaded atomic.Bool // false until the mirror has read the keys, and after a failed read

	mu         sync.RWMutex // guards the following fields, and all data to which they point
	revision   kv.Revision
	catalog    service.Catalog
	services   map[string]*serviceState
	checks     map[servicekey.Ref]*checkState
	checkers   map[string]target.Host // by member ID
	checkCount int
	crashes    crashes
	forgotten  time.Time
	// byAddress contains the number of instances per IP address and service. It is nil without a
	// DNS server.
	byAddress map[netip.Addr]map[string]int

	// forChecker and forSupervisor list the changed service instances that the [checker] and the
	// [supervisor] have yet to process. forChecker is nil while the checker is not running, and
	// forSupervisor is nil unless this member is the leader.
	forChecker, forSupervisor map[servicekey.Ref]bool
	// changedServices lists the changed services that the leader has yet to process. It is nil on
	// other members.
	changedServices map[string]bool
}

// serviceState contains the data about a service that is not in [service.Catalog].
type serviceState struct {
	created  map[string]kv.Revision // the create revision of each instance, by ID
	up       int                    // the number of instances whose state is up
	version  uint64                 // increases with each change
	answer   atomic.Pointer[dnsAnswer]
	failures failures
}

// checkState contains the keys that determine the health state of one service instance. The
// ModRevision of a missing key is 0.
type checkState struct {
	check, health, maintenance kv.KeyValue
	votes                      map[string]kv.KeyValue // by member ID
}

func newMirror(m Member, withDNS bool) *mirror {
	out := &mirror{member: m, wakeChecker: make(chan struct{}, 1), wakeSupervisor: make(chan struct{}, 1)}
	if withDNS {
		out.byAddress = map[netip.Addr]map[string]int{}
	}
	out.reset()
	return out
}

// reset removes all keys.
func (m *mirror) reset() {
	m.markAllChecks()
	m.catalog, m.checkCount = service.Catalog{}, 0
	m.services, m.checks, m.checkers = map[string]*serviceState{}, map[servicekey.Ref]*checkState{}, map[string]target.Host{}
	m.crashes = crashes{unrecorded: map[servicekey.Ref]expiry{}, stored: map[servicekey.Ref]crashKey{}}
	clear(m.byAddress)
}

// apply copies the changed keys of the service registry from the view into m. The first view of a
// watch contains all keys, and replaces everything in m.
func (m *mirror) apply(view *keymirror.View, first bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if first {
		m.reset()
	}
	m.revision = view.Revision
	before := map[servicekey.Ref]service.Instance{}
	for _, name := range view.Changed {
		key := servicekey.Root + name
		k := view.Keys[name] // the zero value for a deleted key
		switch kind, ref := servicekey.Parse(key); kind {
		case servicekey.Instance, servicekey.Health, servicekey.Retained, servicekey.Maintenance:
			if _, known := before[ref]; !known {
				before[ref], _ = m.catalog.Instance(ref.Service, ref.ID)
			}
			m.setServiceKey(kind, ref, key, k)
			if kind == servicekey.Instance {
				m.instanceWritten(ref, before[ref], k.ModRevision != 0)
			}
		case servicekey.Crash:
			m.setCrashKey(ref, k)
		case servicekey.Check, servicekey.Vote:
			m.setCheckKey(kind, ref, key, k)
		case servicekey.Checker:
			m.setChecker(strings.TrimPrefix(key, servicekey.Checkers), k)
		}
	}
	for ref, in := range before { // the order has no effect
		m.instanceChanged(ref, in)
	}
	if time.Since(m.forgotten) > failureWindow {
		m.forgetFailures()
	}
	m.loaded.Store(true)
	if len(m.forChecker) > 0 || m.forChecker == nil && m.checkCount > 0 {
		signal(m.wakeChecker)
	}
	if len(m.forSupervisor)+len(m.changedServices) > 0 {
		signal(m.wakeSupervisor)
	}
}

func (m *mirror) setServiceKey(kind servicekey.Kind, ref servicekey.Ref, key string, k kv.KeyValue) {
	exists := k.ModRevision != 0
	if exists {
		m.catalog.Put(k)
	} else {
		m.catalog.Delete(key)
	}
	s := m.services[ref.Service]
	if s == nil {
		s = &serviceState{created: map[string]kv.Revision{}}
		m.services[ref.Service] = s
	}
	switch {
	case kind == servicekey.Health:
		m.setCheckKey(kind, ref, key, k)
	case kind == servicekey.Maintenance:
		m.setCheckKey(kind, ref, key, k)
		if exists {
			delete(s.failures.byID, ref.ID) // a disabled instance is never retained
		}
	case kind == servicekey.Retained:
		s.failures.setRetained(ref.ID, exists)
	case exists:
		s.created[ref.ID] = k.CreateRevision
		delete(s.failures.deregistered, ref.ID)
	default:
		delete(s.created, ref.ID)
		if s.failures.active() && !m.member.IsExpiry(m.revision) {
			s.failures.setDeregistered(ref.ID)
		}
	}
	if kind != servicekey.Health && m.checks[ref] != nil {
		mark(m.forSupervisor, ref)
	}
}

func (m *mirror) setCheckKey(kind servicekey.Kind, ref servicekey.Ref, key string, k kv.KeyValue) {
	c := m.checks[ref]
	if c == nil {
		c = &checkState{votes: map[string]kv.KeyValue{}}
		m.checks[ref] = c
	}
	switch voter := key[strings.LastIndexByte(key, '/')+1:]; {
	case kind == servicekey.Health:
		c.health = k
	case kind == servicekey.Maintenance:
		c.maintenance = k
	case kind == servicekey.Check:
		m.checkCount += count(k.ModRevision != 0) - count(c.check.ModRevision != 0)
		c.check = k
		mark(m.forChecker, ref)
	case k.ModRevision != 0:
		c.votes[voter] = k
	default:
		delete(c.votes, voter)
	}
	if c.check.ModRevision == 0 && c.health.ModRevision == 0 && c.maintenance.ModRevision == 0 && len(c.votes) == 0 {
		delete(m.checks, ref)
	}
	mark(m.forSupervisor, ref)
}

// setChecker ignores the key of another cluster's member, which a client can have copied. That
// member would never vote, and so prevent a majority.
func (m *mirror) setChecker(id string, k kv.KeyValue) {
	isMember := slices.ContainsFunc(m.member.LocalMembers(), func(member kv.Member) bool { return member.ID.String() == id })
	var host target.Host
	if k.ModRevision == 0 || !isMember || json.Unmarshal(k.Value, &host) != nil {
		delete(m.checkers, id)
	} else {
		m.checkers[id] = host
	}
	m.markAllChecks() // the assignment of each check to members can have changed
	signal(m.wakeChecker)
}

func (m *mirror) markAllChecks() {
	for ref := range m.checks { // the order has no effect
		mark(m.forChecker, ref)
		mark(m.forSupervisor, ref)
	}
}

// instanceChanged updates the counters and the failure list after a service instance has changed.
// before is the old instance, or the zero value for a new instance.
func (m *mirror) instanceChanged(ref servicekey.Ref, before service.Instance) {
	s := m.services[ref.Service]
	after, _ := m.catalog.Instance(ref.Service, ref.ID)
	wasUp, isUp := before.State == service.Up, after.State == service.Up
	s.up += count(isUp) - count(wasUp)
	s.version++
	if before.Address != after.Address || before.Disabled != after.Disabled {
		m.countAddress(before, -1)
		m.countAddress(after, 1)
	}
	_, exists := s.created[ref.ID]
	switch {
	case isUp, after.Disabled:
		delete(s.failures.byID, ref.ID)
	case wasUp && (exists && after.State == service.Down || !exists && m.member.IsExpiry(m.revision)):
		s.failures.add(&failure{before, time.Now(), m.revision, s.up})
	}
	m.forgetOld(s)
	if s.failures.active() {
		mark(m.changedServices, ref.Service)
	}
}

func (m *mirror) countAddress(in service.Instance, n int) {
	addr, err := netip.ParseAddr(in.Address)
	if err != nil || m.byAddress == nil || in.Disabled {
		return
	}
	names := m.byAddress[addr]
	if names == nil {
		names = map[string]int{}
		m.byAddress[addr] = names
	}
	names[in.Service] += n
	if names[in.Service] == 0 {
		delete(names, in.Service)
	}
	if len(names) == 0 {
		delete(m.byAddress, addr)
	}
}

// mark adds a key to a set, unless the set is nil.
func mark[K comparable](set map[K]bool, key K) {
	if set != nil {
		set[key] = true
	}
}

func count(b bool) int {
	if b {
		return 1
	}
	return 0
}
