package service

import (
	"maps"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
)

// Service contains the instances of a service at one revision. Do not modify the tags and the
// metadata of the instances, because several Service values can share these slices and maps.
type Service struct {
	Name string `json:"name"`
	// Instances contains the instances in all states, sorted by ID.
	Instances []Instance `json:"instances"`
	// MassFailure is true if more than half of the instances have failed within seconds.
	// [Service.Healthy] then also returns the failed instances, for at most five minutes.
	MassFailure bool `json:"mass_failure"`
	// Invalid lists this service's store keys whose values are not valid instance descriptions. It
	// is sorted by key.
	Invalid []InvalidKey `json:"invalid,omitempty"`
	// Stopped contains the disabled instances that are not registered at present, sorted by ID.
	Stopped []StoppedInstance `json:"stopped,omitempty"`
	// Crashed lists the instances that crashed within the last hour, sorted by ID. A crash means
	// that the lease expired without a deregistration, or that [ReportCrash] was called. These
	// instances have the state Down. They leave the list when they register again.
	Crashed []Instance `json:"crashed,omitempty"`
}

// StoppedInstance is a service instance that was disabled, and is currently not registered. If it
// registers again, it stays disabled.
type StoppedInstance struct {
	ID     string `json:"id"`
	Reason string `json:"reason"`
}

// InvalidKey is a key below [Prefix] whose name or value is invalid. Concord ignores such a key.
// Only a client that writes keys directly can create an invalid key.
type InvalidKey struct {
	Key    string `json:"key"`
	Reason string `json:"reason"`
}

// Healthy returns the instances that clients should use:
//   - Normally, these are the instances that are up.
//   - During a [Service.MassFailure], failed instances with [Instance.Retained] are included. A
//     failed instance is left out if an instance that is up has the same address and port.
//   - If no instance is up or retained, those in the state [Unknown] are used.
//
// The result is then narrowed to the instances that have all given tags. It never contains a
// disabled instance.
func (s Service) Healthy(tags ...string) []Instance {
	healthy := s.filter(func(in *Instance) bool { return in.State == Up || in.Retained })
	if len(healthy) == 0 {
		healthy = s.filter(func(in *Instance) bool { return in.State == Unknown })
	}
	if s.MassFailure { // omit a retained instance if it has restarted at the same address with a new ID
		up := map[string]bool{}
		for _, in := range healthy {
			up[in.HostPort()] = up[in.HostPort()] || !in.Retained
		}
		healthy = slices.DeleteFunc(healthy, func(in Instance) bool { return in.Retained && up[in.HostPort()] })
	}
	return Service{Instances: healthy}.WithTags(tags...).Instances
}

// WithTags returns the service with only those instances that have all given tags.
func (s Service) WithTags(tags ...string) Service {
	if len(tags) > 0 {
		hasTags := func(in *Instance) bool {
			return !slices.ContainsFunc(tags, func(tag string) bool { return !in.HasTag(tag) })
		}
		s.Instances = s.filter(hasTags)
		s.Crashed = slices.DeleteFunc(slices.Clone(s.Crashed), func(in Instance) bool { return !hasTags(&in) })
	}
	return s
}

func (s Service) filter(keep func(*Instance) bool) []Instance {
	kept := []Instance{}
	for i := range s.Instances {
		if keep(&s.Instances[i]) {
			kept = append(kept, s.Instances[i])
		}
	}
	return kept
}

// Catalog converts the keys below [Prefix] to services. Most programs need only [Lookup] and
// [Watch]. Use a Catalog to follow all services with one watch. The zero value is empty. A Catalog
// is not safe for concurrent use.
type Catalog struct {
	services map[string]map[string]*entry // by name and ID
}

// entry contains all stored data of one service instance. The data comes from several keys, any of
// which can be missing.
type entry struct {
	instance *Instance
	invalid  *InvalidKey // not nil if the instance key is invalid; instance is then nil
	created  kv.Revision
	// retained is a saved copy of the service instance, or nil. It keeps the instance listed when
	// many instances fail at once.
	retained *Instance
	// crashed is the description of the service instance that was saved when the instance crashed,
	// or nil.
	crashed *Instance
	// checked is the modification revision of the key that stores the health state of the
	// instance, or 0 if this key does not exist.
	checked kv.Revision
	health  servicekey.HealthValue
	// disabled explains why the instance is disabled. It is empty for an enabled instance.
	disabled string
}

// Put adds or replaces a key. It ignores keys that are not below [Prefix].
func (c *Catalog) Put(k kv.KeyValue) { c.set(string(k.Key), &k) }

// Delete removes a key.
func (c *Catalog) Delete(key string) { c.set(key, nil) }

func (c *Catalog) set(key string, k *kv.KeyValue) {
	if !strings.HasPrefix(key, Prefix) {
		return
	}
	kind, r := servicekey.Parse(key)
	e := c.services[r.Service][r.ID]
	if e == nil {
		e = new(entry)
	}
	e.set(kind, r, k)
	if *e == (entry{}) {
		delete(c.services[r.Service], r.ID)
		if len(c.services[r.Service]) == 0 {
			delete(c.services, r.Service)
		}
		return
	}
	if c.services == nil {
		c.services = map[string]map[string]*entry{}
	}
	if c.services[r.Service] == nil {
		c.services[r.Service] = map[string]*entry{}
	}
	c.services[r.Service][r.ID] = e
}

// set updates the service instance e from a changed key. An instance has several keys, and the
// parameter "kind" says which one has changed. k is nil if the key was deleted.
func (e *entry) set(kind servicekey.Kind, r servicekey.Ref, k *kv.KeyValue) {
	parse := func() (*Instance, error) {
		in, err := parseInstance(r, k.Value)
		if err != nil {
			return nil, err
		}
		return &in, nil
	}
	switch {
	case kind == servicekey.Instance && k == nil:
		e.instance, e.invalid, e.created = nil, nil, 0
	case kind == servicekey.Instance:
		in, err := parse()
		e.instance, e.invalid, e.created = in, nil, k.CreateRevision
		if err != nil {
			e.invalid = &InvalidKey{string(k.Key), err.Error()}
		}
	case kind == servicekey.Retained && k == nil:
		e.retained = nil
	case kind == servicekey.Retained:
		e.retained, _ = parse() // an invalid copy counts as a missing copy
	case kind == servicekey.Crash && k == nil:
		e.crashed = nil
	case kind == servicekey.Crash:
		e.crashed = parseCrash(r, k.Value)
	case kind == servicekey.Maintenance && k == nil:
		e.disabled = ""
	case kind == servicekey.Maintenance:
		e.disabled = servicekey.ParseMaintenance(k.Value).Explanation()
	case k == nil:
		e.checked, e.health = 0, servicekey.HealthValue{}
	default:
		e.checked, e.health = k.ModRevision, servicekey.HealthValue{}
		if decode(k.Value, &e.health) != nil || e.health.State != string(Up) && e.health.State != string(Down) {
			e.health.State = string(Unknown)
		}
	}
}

func (e *entry) get() (in Instance, ok bool) {
	switch {
	case e == nil:
		return in, false
	case e.disabled != "" && e.instance == nil:
		return in, false
	case e.disabled != "":
		in = *e.instance
		in.State, in.Reason, in.Disabled = Down, e.disabled, true
		return in, true
	case e.instance != nil:
		in = *e.instance
		in.State = Up
		if e.checked != 0 && e.checked >= e.created { // an older health key belongs to an earlier instance with this ID
			in.State, in.Reason, in.Since = State(e.health.State), e.health.Reason, timeOf(e.health.Since)
		}
		in.Retained = e.retained != nil && in.State != Up
		return in, true
	case e.retained != nil:
		in = *e.retained
		in.State, in.Reason, in.Retained = Down, servicekey.LeaseExpired, true
		if e.crashed != nil {
			in.Since = e.crashed.Since
		}
		return in, true
	}
	return in, false
}

// Instance returns one instance. ok is false if the instance does not exist.
func (c *Catalog) Instance(name, id string) (_ Instance, ok bool) { return c.services[name][id].get() }

// Names returns the names of all services, sorted.
func (c *Catalog) Names() []string { return slices.Sorted(maps.Keys(c.services)) }

// Service returns one service. The name must be in lower case. An unknown service has no instances.
func (c *Catalog) Service(name string) Service {
	return c.instancesOf(name, slices.Sorted(maps.Keys(c.services[name])))
}

// instancesOf returns a service with only the given IDs, which must be sorted.
func (c *Catalog) instancesOf(name string, ids []string) Service {
	entries := c.services[name]
	s := Service{Instances: make([]Instance, 0, len(ids))}
	for _, id := range ids {
		e := entries[id]
		if e == nil {
			continue
		}
		if in, ok := e.get(); ok {
			s.Instances = append(s.Instances, in)
		} else if e.disabled != "" {
			s.Stopped = append(s.Stopped, StoppedInstance{id, e.disabled})
		} else if e.crashed != nil {
			s.Crashed = append(s.Crashed, *e.crashed)
		}
		if e.invalid != nil {
			s.Invalid = append(s.Invalid, *e.invalid)
		}
	}
	s.complete(name)
	return s
}

// complete sets the name of s, and what follows from its instances.
func (s *Service) complete(name string) {
	s.Name = name
	if s.Instances == nil {
		s.Instances = []Instance{} // an empty list in JSON
	}
	for i := range s.Instances {
		s.MassFailure = s.MassFailure || s.Instances[i].Retained
	}
}
