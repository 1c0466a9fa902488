package gate

import (
	"context"
	"net"
	"net/netip"

	"github.com/concord-kv/concord/kv"
)

var interfaceNames = [...]string{GRPC: kv.InterfaceGRPC, Gateway: kv.InterfaceGateway, HTTP: kv.InterfaceHTTP}

// WithAuthor returns a context whose changes have the author that the client has stated, with the interface and
// the address of the request.
func WithAuthor(ctx context.Context, from Origin, stated kv.Author) context.Context {
	stated.Interface, stated.Address = interfaceNames[from.Interface], ipOf(from.Addr)
	return kv.WithAuthor(ctx, stated)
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
