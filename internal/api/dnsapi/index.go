package dnsapi

import (
	"iter"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"sync"
	"weak"
)

// target is the destination of an SRV record. It has either an IP address (addr) or a fully
// qualified domain name (host).
type target struct {
	addr         netip.Addr
	host         string
	port, weight uint16
}

// recordSet contains the data for the A, AAAA and SRV records of one DNS name, without duplicates.
type recordSet struct {
	v4, v6  []netip.Addr
	targets []target
	// unknownTag is true if the set is empty only because no endpoint has the requested tag.
	unknownTag bool
}

// newRecordSet returns the records of the endpoints. Endpoints with an invalid host name are
// omitted.
func newRecordSet(endpoints []Endpoint) *recordSet {
	set := &recordSet{targets: make([]target, 0, len(endpoints))}
	seenTargets, seenAddrs := make(map[target]bool), make(map[netip.Addr]bool)
	for _, e := range endpoints {
		t := target{addr: e.Addr.Unmap().WithZone(""), port: e.Port}
		if !t.addr.IsValid() {
			host := strings.TrimSuffix(e.Host, ".")
			if !isHostName(host) {
				continue
			}
			t.host = lowerASCII(host) + "."
		}
		if seenTargets[t] {
			continue
		}
		seenTargets[t], t.weight = true, e.Weight
		set.targets = append(set.targets, t)
		switch {
		case seenAddrs[t.addr]:
		case t.addr.Is4():
			set.v4 = append(set.v4, t.addr)
		case t.addr.Is6():
			set.v6 = append(set.v6, t.addr)
		}
		seenAddrs[t.addr] = true
	}
	return set
}

// isAlias reports whether the set contains only host names and no IP addresses. The DNS name of
// such a set has a CNAME record instead of A and AAAA records.
func (set *recordSet) isAlias() bool { return len(set.v4)+len(set.v6) == 0 && len(set.targets) > 0 }

// index caches the DNS records of one service, by tag. The records for a tag are built when a query
// first needs them.
type index struct {
	endpoints []Endpoint

	mu sync.Mutex
	// tagged maps a lower-case tag to the indexes of the endpoints that have this tag. The map is
	// built when the first query with a tag arrives.
	tagged map[string][]int
	// parents has "2" for the tag "v1.2", because a resolver can ask for that first (RFC 9156).
	parents map[string]bool
	// sets maps a tag to its records. The empty tag selects all endpoints.
	sets map[string]*recordSet
}

func (x *index) records(tag string) *recordSet {
	x.mu.Lock()
	defer x.mu.Unlock()
	if set := x.sets[tag]; set != nil {
		return set
	}
	endpoints := x.endpoints
	if tag != "" {
		endpoints = x.withTag(tag)
		if endpoints == nil {
			// The set is not stored, because clients can send any number of unknown tags.
			return &recordSet{unknownTag: len(x.endpoints) > 0 && !x.parents[tag]}
		}
	}
	x.sets[tag] = newRecordSet(endpoints)
	return x.sets[tag]
}

func (x *index) withTag(tag string) (endpoints []Endpoint) {
	if x.tagged == nil {
		x.tagged, x.parents = make(map[string][]int), make(map[string]bool)
		for i, e := range x.endpoints {
			for _, tag := range e.Tags {
				tag = lowerASCII(tag)
				x.tagged[tag] = append(x.tagged[tag], i)
				for strings.Contains(tag, ".") {
					_, tag, _ = strings.Cut(tag, ".")
					x.parents[tag] = true
				}
			}
		}
	}
	for _, i := range x.tagged[tag] {
		endpoints = append(endpoints, x.endpoints[i])
	}
	return endpoints
}

// indexCache caches the prepared DNS records of each [Service], until the Service is garbage
// collected. The cost of a query then depends only on the size of its response.
type indexCache struct {
	indexes sync.Map // weak.Pointer[Service] to *index
}

// records returns the DNS records of the service's endpoints that have the given tag. An empty tag
// selects all endpoints.
func (c *indexCache) records(service *Service, tag string) *recordSet {
	key := weak.Make(service)
	x, ok := c.indexes.Load(key)
	if !ok {
		x, ok = c.indexes.LoadOrStore(key, &index{endpoints: service.Endpoints, sets: make(map[string]*recordSet)})
		if !ok {
			runtime.AddCleanup(service, c.indexes.Delete, any(key))
		}
	}
	return x.(*index).records(tag)
}

// shuffled yields the items in random order, and does not modify the slice. The cost depends on
// the number of items that the caller reads. The algorithm is the Fisher-Yates shuffle.
func shuffled[T any](items []T) iter.Seq[T] {
	return func(yield func(T) bool) {
		if len(items) <= 64 { // a copy is faster than a map
			rest := slices.Clone(items)
			for n := len(rest); n > 0; n-- {
				i := rand.IntN(n)
				if !yield(rest[i]) {
					return
				}
				rest[i] = rest[n-1]
			}
			return
		}
		moved := make(map[int]int) // the offset from a position to the item that is now at this position
		for n := len(items); n > 0; n-- {
			i := rand.IntN(n)
			if !yield(items[i+moved[i]]) {
				return
			}
			moved[i] = n - 1 + moved[n-1] - i
		}
	}
}
