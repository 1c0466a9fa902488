package dnsapi

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis"
)

const (
	defaultAddr   = "127.0.0.1:8600"
	defaultDomain = "concord"
	defaultRate   = 5000
	// defaultDatacenter is the default of Consul.
	defaultDatacenter = "dc1"

	// maxName is the length of the longest DNS name in text form, without the final dot.
	maxName = 253
	// maxDomain is the maximum length of a domain. With this limit, NAME.service.DOMAIN is a valid
	// DNS name even if NAME has 63 bytes.
	maxDomain = maxName - 63 - len(".service.")
)

// privateNetworks contains the loopback networks and the networks of RFC 1918 and RFC 4193. It
// omits 100.64.0.0/10 (RFC 6598), which an internet provider can share among its customers.
var privateNetworks = []netip.Prefix{
	netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("::1/128"),
	netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("172.16.0.0/12"),
	netip.MustParsePrefix("192.168.0.0/16"), netip.MustParsePrefix("fc00::/7"),
}

// Config configures a Server. All fields are optional.
type Config struct {
	// Addr is the HOST:PORT for UDP and TCP; empty means 127.0.0.1:8600. Port 0 selects a free
	// port.
	Addr string
	// Domains are the domains of the server; the default is "concord". PTR records use the first
	// domain.
	Domains []string
	// Datacenter is a label that queries may insert before the domain, as in Consul's DNS name
	// web.service.dc1.consul. The default is "dc1".
	Datacenter string
	// Allow contains the networks whose clients receive responses. The default is the loopback
	// networks and the private networks.
	Allow []netip.Prefix
	// Rate limits the UDP responses per second to one client network (IPv4 /24, IPv6 /56).
	// 0 means 5000, and a negative value disables the limit. Loopback clients have no limit.
	Rate int
	// TTL is the time for which resolvers may cache responses, including negative responses.
	// The default 0 disables caching.
	TTL time.Duration
	// Logger receives the errors of the server; nil discards them.
	Logger *slog.Logger
	// Refused receives a sample of the queries that the server refuses or fails. It may be nil.
	Refused func(client net.Addr, r *diagnosis.Refusal)
}

// Check returns an error with one sentence for each invalid value.
func (c Config) Check() error {
	errs := []error{checkAddr(c.Addr), checkDatacenter(c.Datacenter)}
	for _, domain := range c.Domains {
		switch name := strings.TrimSuffix(domain, "."); {
		case len(name) > maxDomain:
			errs = append(errs, fmt.Errorf("the DNS domain %q is longer than %d characters", domain, maxDomain))
		case !isHostName(name):
			errs = append(errs, fmt.Errorf(
				"the DNS domain %q is invalid: each part between dots must have 1 to 63 letters, digits, hyphens or underscores", domain))
		}
	}
	for i, network := range c.Allow {
		if !network.IsValid() {
			errs = append(errs, fmt.Errorf("entry %d of the allowed DNS client networks is not a network such as 10.0.0.0/8", i+1))
		}
	}
	if c.TTL < 0 || c.TTL%time.Second != 0 || c.TTL > math.MaxInt32*time.Second {
		errs = append(errs, fmt.Errorf("the DNS TTL %v is not a whole number of seconds from 0 to %d", c.TTL, math.MaxInt32))
	}
	return errors.Join(errs...)
}

func checkDatacenter(name string) error {
	switch {
	case name == "":
	case !isHostName(name) || strings.Contains(name, ".") || name[0] == '_':
		return fmt.Errorf("the DNS datacenter %q must have 1 to 63 letters, digits, hyphens or underscores, but no underscore first", name)
	case slices.Contains([]string{"service", "node", "member", "addr"}, lowerASCII(name)):
		return fmt.Errorf("the DNS datacenter %q is a label that has another meaning in the names of Concord", name)
	}
	return nil
}

func checkAddr(addr string) error {
	if addr == "" {
		return nil
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("the DNS address %q does not have the form HOST:PORT, for example %s", addr, defaultAddr)
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return fmt.Errorf("the port of the DNS address %q is not a number from 0 to 65535", addr)
	}
	if _, err := netip.ParseAddr(host); err != nil && host != "" && !isHostName(host) {
		return fmt.Errorf("the host of the DNS address %q is neither an IP address nor a host name", addr)
	}
	return nil
}

var hostName = regexp.MustCompile(`^[\w-]+(\.[\w-]+)*$`)

// isHostName reports whether name, which has no final dot, is a DNS name that needs no escapes.
func isHostName(name string) bool {
	for label := range strings.SplitSeq(name, ".") {
		if len(label) > 63 {
			return false
		}
	}
	return len(name) <= maxName && hostName.MatchString(name)
}

// withDefaults returns c with defaults instead of zero values. The domains of the result are in
// lower case and have no final dot.
func (c Config) withDefaults() Config {
	if c.Addr == "" {
		c.Addr = defaultAddr
	}
	var domains []string
	for _, domain := range c.Domains {
		domains = append(domains, lowerASCII(strings.TrimSuffix(domain, ".")))
	}
	c.Domains = domains
	if len(domains) == 0 {
		c.Domains = []string{defaultDomain}
	}
	c.Datacenter = lowerASCII(cmp.Or(c.Datacenter, defaultDatacenter))
	if len(c.Allow) == 0 {
		c.Allow = privateNetworks
	}
	if c.Rate == 0 {
		c.Rate = defaultRate
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}
