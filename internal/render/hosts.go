package render

import (
	"context"
	"errors"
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
	used, earlier map[string]host // by the current execution, and by the one before it
	// resolve replaces the resolver of the system in tests.
	resolve func(ctx context.Context, network, name string) ([]netip.Addr, error)
}

type host struct {
	addresses []string
	resolved  time.Time
}

func (c *hostCache) forgetUnused() {
	if len(c.used) > 0 {
		c.earlier, c.used = c.used, nil
	}
}

// lookupIP returns the sorted IP addresses of a host; an unknown name has none. While DNS fails, a name
// keeps its last addresses, and does not delay the changes of other instances.
func (e *execution) lookupIP(name string) []string {
	if _, err := netip.ParseAddr(name); err == nil {
		return []string{name}
	}
	c := &e.template.hosts
	h, ok := c.used[name]
	if ok {
		return h.addresses
	}
	if h = c.earlier[name]; time.Since(h.resolved) >= DNSInterval {
		h = host{c.addresses(e.ctx, name, h.addresses), time.Now()}
	}
	if c.used == nil {
		c.used = map[string]host{}
	}
	c.used[name] = h
	return h.addresses
}

func (c *hostCache) addresses(ctx context.Context, name string, last []string) (addresses []string) {
	if c.resolve == nil {
		c.resolve = net.DefaultResolver.LookupNetIP
	}
	ctx, cancel := context.WithTimeout(ctx, dnsTimeout)
	defer cancel()
	found, err := c.resolve(ctx, "ip", name)
	if dns := (*net.DNSError)(nil); err != nil && (!errors.As(err, &dns) || !dns.IsNotFound) {
		return last
	}
	for _, addr := range found {
		if addr.Zone() == "" {
			addresses = append(addresses, addr.Unmap().String())
		}
	}
	slices.Sort(addresses)
	return slices.Compact(addresses)
}
