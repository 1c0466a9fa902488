package daemon

import (
	"net/netip"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/input/usererr"
)

// DefaultDNSAddr is the default of --dns-addr.
const DefaultDNSAddr = "127.0.0.1:8600"

// Services contains the settings for service discovery: the member's DNS server, and the health
// checks of registered services.
type Services struct {
	DNSAddr    string        `set:"dns-addr" usage:"address of the DNS server for UDP and TCP, or off; if the port is in use, the member runs without a DNS server"`
	DNSDomains []string      `set:"dns-domain" usage:"domains of the DNS server, for example concord,consul (default concord)"`
	Datacenter string        `set:"dns-datacenter" usage:"name of the Consul datacenter, which is optional in DNS names before the domain (default dc1)"`
	DNSAllow   []string      `set:"dns-allow" usage:"networks of the clients to which the DNS server responds, for example 10.0.0.0/8 (default: loopback and private networks)"`
	DNSRate    int           `set:"dns-rate" usage:"maximum number of DNS responses over UDP per second to one client network; -1 means no limit"`
	DNSTTL     time.Duration `set:"dns-ttl" usage:"time for which resolvers may cache a DNS response"`
	NoChecks   bool          `set:"no-health-checks" usage:"do not run the health checks of services on this member"`

	dns *concord.DNSConfig // set by check; nil without a DNS server
}

// Check validates the settings.
func (s *Services) Check() error {
	s.dns = nil
	if s.DNSAddr == "off" {
		return nil
	}
	dns := &concord.DNSConfig{Addr: s.DNSAddr, Domains: s.DNSDomains, Rate: s.DNSRate, TTL: s.DNSTTL, Datacenter: s.Datacenter}
	for _, text := range s.DNSAllow {
		network, err := netip.ParsePrefix(text)
		if addr, addrErr := netip.ParseAddr(text); addrErr == nil {
			network, err = addr.Prefix(addr.BitLen())
		}
		if err != nil {
			return usererr.Usagef("invalid value %q for --dns-allow: must be an IP address or a network, for example 10.0.0.0/8", text)
		}
		dns.Allow = append(dns.Allow, network)
	}
	if err := dns.Check(); err != nil {
		return usererr.Usage(err, "Correct the flags --dns-addr, --dns-domain, --dns-datacenter and --dns-ttl, or specify --dns-addr off.")
	}
	s.dns = dns
	return nil
}

// Options returns the options for concord.Open.
func (s *Services) Options() (opts []concord.Option) {
	if s.dns != nil {
		opts = append(opts, concord.DNS(*s.dns))
	}
	if s.NoChecks {
		opts = append(opts, concord.NoHealthChecks())
	}
	return opts
}
