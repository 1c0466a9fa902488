// Package target decides to which addresses a health check may connect.
package target

import (
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// metadata lists addresses of cloud metadata services, to which health checks must not connect.
// They belong to Alibaba, Azure, Oracle (two addresses), Amazon and Google. Link-local addresses
// are blocked separately.
var metadata = []string{
	"100.100.100.200", "168.63.129.16", "192.0.0.192", "fd00:c1::a9fe:a9fe", "fd00:ec2::254", "fd00:ec2::23", "fd20:ce::254",
}

// Normalize returns the address that a connection to addr reaches. It removes the zone, and
// converts IPv6 addresses that contain an IPv4 address: IPv4-mapped addresses, and NAT64 addresses
// (RFC 6052).
func Normalize(addr netip.Addr) netip.Addr {
	addr = addr.Unmap().WithZone("")
	if b := addr.As16(); addr.Is6() && [12]byte(b[:12]) == [12]byte{0, 0x64, 0xff, 0x9b} {
		return netip.AddrFrom4([4]byte(b[12:]))
	}
	return addr
}

// CheckAddr returns an error if health checks must not connect to any port of addr.
func CheckAddr(addr netip.Addr) error {
	kind := ""
	switch a := Normalize(addr); {
	case a.IsLinkLocalUnicast():
		kind = "a link-local address"
	case slices.Contains(metadata, a.String()):
		kind = "the address of a metadata service"
	case !a.IsGlobalUnicast() && !a.IsLoopback(), a.Is4() && a.As4()[0] == 0:
		kind = "not the address of a host"
	default:
		return nil
	}
	return fmt.Errorf("%s is %s, and health checks must not connect to it", addr, kind)
}

// Host contains the addresses of the machine of a member, and the ports on which the member
// listens.
type Host struct {
	// Addrs contains IP addresses and host names.
	Addrs []string `json:"addresses"`
	Ports []uint16 `json:"ports"`
	// NoChecks is true if the member runs no health checks.
	NoChecks bool `json:"no_checks,omitempty"`
}

// Add adds an address of the form HOST:PORT, or a URL. It ignores addresses of other forms.
func (h *Host) Add(addr string) {
	if u, err := url.Parse(addr); err == nil && u.Host != "" {
		addr = u.Host
	}
	host, portText, err := net.SplitHostPort(addr)
	port, portErr := strconv.ParseUint(portText, 10, 16)
	if err != nil || portErr != nil {
		return
	}
	h.AddHost(host)
	if !slices.Contains(h.Ports, uint16(port)) {
		h.Ports = append(h.Ports, uint16(port))
	}
}

// AddHost adds an IP address or a host name.
func (h *Host) AddHost(host string) {
	host = normalizeHost(host)
	if host != "" && !slices.Contains(h.Addrs, host) {
		h.Addrs = append(h.Addrs, host)
	}
}

// HostsOf returns the addresses and the ports that the member list contains.
func HostsOf(members []kv.Member) []Host {
	hosts := make([]Host, len(members))
	for i, m := range members {
		for _, addr := range slices.Concat(m.PeerAddrs, m.ClientAddrs) {
			hosts[i].Add(addr)
		}
	}
	return hosts
}

// loopback replaces every loopback address before hosts are compared. All loopback addresses count
// as one host, because a listener on 0.0.0.0 accepts connections to each of them.
const loopback = "localhost"

func normalizeHost(host string) string {
	addr, err := netip.ParseAddr(host)
	if err != nil {
		return strings.TrimSuffix(strings.ToLower(host), ".")
	}
	addr = Normalize(addr)
	if addr.IsLoopback() {
		return loopback
	}
	return addr.String()
}

// CheckPort keeps health checks from connecting to cluster members. It returns an error if a member
// listens on host:port. The host is an IP address or a name.
//
// For a loopback address, the ports of all members are rejected, because any member may run the
// health check.
func CheckPort(members []Host, host string, port uint16) error {
	name := normalizeHost(host)
	for _, m := range members {
		if slices.Contains(m.Ports, port) && (name == loopback || slices.Contains(m.Addrs, name)) {
			return fmt.Errorf("%s is a port of a member, and health checks must not connect to it", net.JoinHostPort(host, strconv.Itoa(int(port))))
		}
	}
	return nil
}
