package dnsapi

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"

	"github.com/concord-kv/concord/internal/diagnosis/logged"
)

// udpSocket sends each response from the address at which its query arrived. Clients discard
// responses from other addresses.
type udpSocket struct {
	conn *net.UDPConn
	// wildcard is true if the socket listens on all addresses. The kernel then tells at which local
	// address each query has arrived, in a socket control message.
	wildcard bool
}

func listenUDP(network string, addr *net.UDPAddr) (*udpSocket, error) {
	conn, err := net.ListenUDP(network, addr)
	if err != nil {
		return nil, err
	}
	_ = conn.SetReadBuffer(1 << 20) // a smaller buffer only drops more queries of a burst
	u := &udpSocket{conn: conn}
	if addr.IP == nil || addr.IP.IsUnspecified() {
		// Ask the system to report the destination address of each packet. These calls can fail: a
		// socket may support only IPv4 or only IPv6, and Windows does not support this option.
		err4 := ipv4.NewPacketConn(conn).SetControlMessage(ipv4.FlagDst, true)
		err6 := ipv6.NewPacketConn(conn).SetControlMessage(ipv6.FlagDst, true)
		u.wildcard = err4 == nil || err6 == nil
	}
	return u, nil
}

func (u *udpSocket) read(buf, control []byte) (n, controlLen int, client netip.AddrPort, err error) {
	if u.wildcard {
		n, controlLen, _, client, err = u.conn.ReadMsgUDPAddrPort(buf, control)
	} else {
		n, client, err = u.conn.ReadFromUDPAddrPort(buf)
	}
	return n, controlLen, client, err
}

// write sends a response, unless it is nil.
func (u *udpSocket) write(response, control []byte, client netip.AddrPort) {
	if response == nil {
		return
	}
	if len(control) > 0 {
		if _, _, err := u.conn.WriteMsgUDPAddrPort(response, sourceMessage(control), client); err == nil {
			return
		}
		// The kernel rejects some source addresses, such as a broadcast address. Send the response
		// again from the default source address.
	}
	_, _ = u.conn.WriteToUDPAddrPort(response, client) // the client repeats its query
}

// sourceMessage returns the socket control message that sends a response from the address at which
// the query arrived. Pass the query's control message.
func sourceMessage(control []byte) []byte {
	var v4 ipv4.ControlMessage
	var v6 ipv6.ControlMessage
	if v6.Parse(control) == nil && v6.Dst != nil {
		if v6.Dst.To4() == nil {
			return (&ipv6.ControlMessage{Src: v6.Dst}).Marshal()
		}
		v4.Dst = v6.Dst
	} else if v4.Parse(control) != nil {
		return nil
	}
	return (&ipv4.ControlMessage{Src: v4.Dst}).Marshal()
}

func (s *Server) serveUDP(ctx context.Context) {
	var delayed sync.WaitGroup
	defer delayed.Wait()
	// The input buffer fits any UDP packet, because Windows reports an error for a truncated
	// packet.
	in, out, control := make([]byte, 1<<16), make([]byte, 1<<14), make([]byte, 128)
	for ctx.Err() == nil {
		n, controlLen, client, err := s.udp.read(in, control)
		if err != nil {
			s.pauseAfter(ctx, err)
			continue
		}
		via, admitted := s.admitUDP(client.Addr())
		switch {
		case !admitted:
		case s.mustDelay(in[:n], via):
			destination := slices.Clone(control[:controlLen])
			s.delay(ctx, &delayed, in[:n], func(packet []byte) { s.udp.write(s.respond(client.Addr(), packet, nil, via), destination, client) })
		default:
			s.udp.write(s.respond(client.Addr(), in[:n], out, via), control[:controlLen], client)
		}
	}
}

// admitUDP decides whether and how the server answers a UDP query. A query from outside the allowed
// networks is dropped. A query above the rate limit is either dropped or gets a truncated response.
func (s *Server) admitUDP(client netip.Addr) (via delivery, admitted bool) {
	if !s.allows(client) {
		return overUDP, false
	}
	verdict := s.limiter.admit(client, time.Since(s.started))
	if verdict == send {
		return overUDP, true
	}
	s.warn(logged.DNSRate, "client", client.Unmap(), "rate", s.cfg.Rate)
	return overLimit, verdict == slip
}
