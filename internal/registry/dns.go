package registry

import (
	"maps"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/concord-kv/concord/internal/api/dnsapi"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// dnsSource gives the DNS server access to the mirror, the in-memory copy of the service registry.
type dnsSource struct{ *mirror }

// dnsAnswer contains the endpoints of a service for DNS responses. It is immutable.
type dnsAnswer struct {
	service *dnsapi.Service // nil if the service has no instances
	version uint64          // the value of serviceState.version from which the answer was computed
	// reuse is the time until which this cached DNS answer is served even if the service has
	// changed.
	reuse time.Time
	// expires is the time at which this cached DNS answer becomes invalid, even if the service has
	// not changed. The zero value means no such limit.
	expires time.Time
}

const (
	// reusePerInstance limits how often the DNS answer of a changing service is rebuilt. An answer
	// with n instances is reused for at least n*reusePerInstance. Otherwise, a large service with
	// frequent changes would need a new answer for every query.
	reusePerInstance = 2 * time.Microsecond
	// retainDelay is how long DNS answers keep the last healthy instances of a service after most
	// of them have failed at once. It covers the time that the leader needs to record the mass
	// failure.
	retainDelay = time.Second
)

// Initialized reports whether this member has the data to answer DNS queries. It must have applied
// the log entry that added it to the cluster. If services are registered, it must also have loaded
// them into memory.
func (d dnsSource) Initialized() bool {
	status := d.member.Status()
	// Log entry 1 does not prove that this member has joined the cluster, because each initial
	// member creates it locally. So require a later entry, or a store that already has keys (for
	// example, from a backup).
	if status.Applied <= 1 && status.Revision <= 1 {
		return false
	}
	if !slices.ContainsFunc(d.member.LocalMembers(), func(m kv.Member) bool { return m.ID == status.Member }) {
		return false
	}
	exists, _, _ := d.member.HasRegistryKeys()
	d.mu.RLock()
	defer d.mu.RUnlock()
	return !exists || d.revision != 0
}

func (d dnsSource) Loaded() bool { return d.loaded.Load() && d.member.Serves() }

func (d dnsSource) Current() bool { return d.member.HasLeader() }

func (d dnsSource) Service(name string) *dnsapi.Service {
	d.mu.RLock()
	defer d.mu.RUnlock()
	s := d.services[name]
	if s == nil {
		return nil
	}
	a := s.answer.Load()
	if a == nil || a.version != s.version && time.Now().After(a.reuse) || !a.expires.IsZero() && time.Now().After(a.expires) {
		a = d.answer(name, s)
		s.answer.Store(a)
	}
	return a.service
}

// answer computes the DNS answer for a service. d.mu must be held.
func (d dnsSource) answer(name string, s *serviceState) *dnsAnswer {
	a := &dnsAnswer{version: s.version}
	current := d.catalog.Service(name)
	healthy, massFailure := current.Healthy(), current.MassFailure
	if q := s.failures.queue; s.isMassFailure() && time.Since(q[len(q)-1].at) < retainDelay {
		healthy, massFailure, a.expires = d.lastHealthy(name), true, q[len(q)-1].at.Add(retainDelay)
	}
	if len(healthy)+len(current.Instances) > 0 {
		a.service = &dnsapi.Service{Endpoints: make([]dnsapi.Endpoint, len(healthy)), MassFailure: massFailure}
		for i, in := range healthy {
			a.service.Endpoints[i] = endpoint(in)
		}
	}
	a.reuse = time.Now().Add(time.Duration(len(current.Instances)) * reusePerInstance)
	return a
}

func endpoint(in service.Instance) dnsapi.Endpoint {
	e := dnsapi.Endpoint{Port: uint16(in.Port), Weight: uint16(in.Weight), Tags: in.Tags}
	if addr, err := netip.ParseAddr(in.Address); err == nil {
		e.Addr = addr.Unmap()
	} else {
		e.Host = in.Address
	}
	return e
}

func (d dnsSource) ServicesAt(addr netip.Addr) []string {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return slices.Sorted(maps.Keys(d.byAddress[addr.Unmap()]))
}

// Members returns the client addresses of each member. For a member without client addresses, it
// returns the peer addresses.
func (d dnsSource) Members() (all []dnsapi.Member) {
	for _, m := range d.member.LocalMembers() {
		one, addrs := dnsapi.Member{Name: m.Name}, m.ClientAddrs
		if len(addrs) == 0 {
			addrs = m.PeerAddrs
		}
		for _, addr := range addrs {
			if u, err := url.Parse(addr); err == nil && u.Host != "" {
				addr = u.Host
			}
			host, portText, _ := net.SplitHostPort(addr)
			if port, err := strconv.ParseUint(portText, 10, 16); err == nil && host != "" { // not a Unix socket
				one.Endpoints = append(one.Endpoints, endpoint(service.Instance{Address: host, Port: int(port), Weight: 1}))
			}
		}
		all = append(all, one)
	}
	return all
}
