package render

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"
)

const (
	// DNSInterval is the time after which lookupIP resolves a host name again.
	DNSInterval = 30 * time.Second
	dnsTimeout  = 2 * time.Second
)

// hostCache contains the addresses of host names.
type hostCache struct {
	// These maps cache DNS results by host name. The first is for the current run of the template,
	// and the second for earlier runs.
	used, earlier map[string]host
	// resolve replaces the resolver of the system in tests.
	resolve func(ctx context.Context, network, name string) ([]netip.Addr, error)
}

type host struct {
	addresses []string
	resolved  time.Time
	problem   string // why the host has no addresses
}

// begin prepares the DNS cache for a new run of the template. It forgets the hosts that the
// previous run did not look up.
func (c *hostCache) begin(afterFailure bool) {
	// Forget old DNS results, unless the template's last run has failed. A failed run may have
	// stopped before it looked up all its hosts.
	if !afterFailure || c.earlier == nil {
		c.earlier = map[string]host{}
	}
	maps.Copy(c.earlier, c.used)
	c.used = map[string]host{}
}

// NextLookup returns the time until a host name in the template must be resolved again. The result
// is at least one second, so that names that expire close together are resolved in one run.
func (t *Template) NextLookup() time.Duration {
	next := DNSInterval
	for _, h := range t.hosts.used {
		next = min(next, DNSInterval-time.Since(h.resolved))
	}
	return max(next, time.Second)
}

// lookupIP returns the sorted IP addresses of a host; an unknown name has none. While DNS fails,
// lookupIP returns the last known addresses of the name, so that the failure does not delay other
// changes of the output.
func (e *execution) lookupIP(name string) []string {
	if _, err := netip.ParseAddr(name); err == nil {
		return []string{name}
	}
	c := &e.template.hosts
	h, ok := c.used[name]
	if !ok {
		h = c.earlier[name]
		if time.Since(h.resolved) >= DNSInterval {
			h = c.lookup(e.ctx, name, h.addresses)
		}
		c.used[name] = h
	}
	if len(h.addresses) == 0 {
		e.warn("lookupIP finds no address for %q: %s", name, h.problem)
	}
	return h.addresses
}

func (c *hostCache) lookup(ctx context.Context, name string, last []string) host {
	if c.resolve == nil {
		c.resolve = net.DefaultResolver.LookupNetIP
	}
	ctx, cancel := context.WithTimeout(ctx, dnsTimeout)
	defer cancel()
	found, err := c.resolve(ctx, "ip", name)
	if dns := (*net.DNSError)(nil); err != nil && (!errors.As(err, &dns) || !dns.IsNotFound) {
		return host{last, time.Now(), "DNS has failed"}
	}
	var addresses []string
	for _, addr := range found {
		if addr.Zone() == "" {
			addresses = append(addresses, addr.Unmap().String())
		}
	}
	slices.Sort(addresses)
	return host{slices.Compact(addresses), time.Now(), "the name is unknown"}
}
