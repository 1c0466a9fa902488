package limits

import (
	"net"
	"net/netip"
)

// address is the origin of a call: an IPv4 address, the /64 network of an IPv6 address, or the name
// of a unix socket. A whole /64 network counts as one origin, because RFC 6177 recommends that each
// customer receives at least such a network.
type address struct {
	ip   netip.Addr
	name string
}

const ipv6NetworkBits = 64

func (a address) isLocal() bool { return !a.ip.IsValid() || a.ip.IsLoopback() }

// String returns the address for log lines.
func (a address) String() string {
	if a.ip.IsValid() {
		return a.ip.String()
	}
	return a.name
}

// addressOfPeer converts the remote address of a connection to the type address. It returns the
// zero value if from is nil.
func addressOfPeer(from net.Addr) address {
	if from == nil {
		return address{}
	}
	if tcp, ok := from.(*net.TCPAddr); ok {
		return addressOfIP(tcp.AddrPort().Addr())
	}
	return parseAddress(from.String())
}

func addressOfIP(ip netip.Addr) address {
	ip = ip.Unmap().WithZone("")
	if ip.Is6() && !ip.IsLoopback() {
		if network, err := ip.Prefix(ipv6NetworkBits); err == nil {
			ip = network.Addr()
		}
	}
	return address{ip: ip}
}

func parseAddress(text string) address {
	host := text
	if h, _, err := net.SplitHostPort(text); err == nil {
		host = h
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		return addressOfIP(ip)
	}
	return address{name: text}
}
