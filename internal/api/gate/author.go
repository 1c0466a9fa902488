package gate

import (
	"net"
	"net/netip"

	"github.com/concord-kv/concord/kv"
)

var interfaceNames = [...]string{GRPC: kv.InterfaceGRPC, Gateway: kv.InterfaceGateway, HTTP: kv.InterfaceHTTP}

// Author completes the client's description of who makes a change. It adds the client's IP address
// and the API that the client used.
func (from Origin) Author(stated kv.Author) kv.Author {
	stated.Interface, stated.Address = interfaceNames[from.Interface], ipOf(from.Addr)
	return stated
}

// ipOf returns the IP address of a client, or the zero value for a Unix socket.
func ipOf(addr net.Addr) (ip netip.Addr) {
	switch a := addr.(type) {
	case nil:
	case *net.TCPAddr:
		ip = a.AddrPort().Addr()
	default:
		text := a.String()
		if host, _, err := net.SplitHostPort(text); err == nil {
			text = host
		}
		ip, _ = netip.ParseAddr(text)
	}
	return ip.Unmap().WithZone("")
}
