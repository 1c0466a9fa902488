package discovery

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strconv"

	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
)

// maxInterfaces is the maximum number of network interfaces on which a process joins the
// multicast group. Linux allows 20 groups per socket (net.ipv4.igmp_max_memberships), and
// a machine with many containers has more interfaces than that.
const maxInterfaces = 16

type multicastSocket interface {
	join(*net.Interface) error
	leave(*net.Interface) error
	write(b []byte, on *net.Interface) error
	// read receives a packet, and reports whether it was sent to a multicast address.
	read(b []byte) (n int, from net.Addr, multicast bool, err error)
	Close() error
}

// interfaceConn sends and receives multicast packets on the network interfaces of this
// machine. Several processes can listen on the same port; each receives all packets.
type interfaceConn struct {
	multicastSocket
	v4   bool
	list func() ([]iface, error)
	note func(target string, err error)

	// joined contains the network interfaces on which the socket has joined the multicast group.
	// Only one goroutine uses this field: the caller of the methods updateInterfaces and send.
	joined []iface
}

// openGroupConn listens on the port of a multicast group. The returned connection reports the state
// of each network interface to the callback note. A nil error means that the interface works.
func openGroupConn(group netip.AddrPort, note func(target string, err error)) (groupConn, error) {
	network, anyAddr := "udp4", "0.0.0.0"
	if group.Addr().Is6() {
		network = "udp6"
		anyAddr = "::"
	}
	lc := net.ListenConfig{Control: shareAddress}
	conn, err := lc.ListenPacket(context.Background(), network, net.JoinHostPort(anyAddr, strconv.Itoa(int(group.Port()))))
	if err != nil {
		return nil, err
	}
	newSocket := newIPv4Socket
	if group.Addr().Is6() {
		newSocket = newIPv6Socket
	}
	socket, err := newSocket(conn, net.UDPAddrFromAddrPort(group))
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return &interfaceConn{multicastSocket: socket, v4: group.Addr().Is4(), list: interfaces, note: note}, nil
}

func (s *interfaceConn) updateInterfaces() (added bool) {
	list, err := s.list()
	if err != nil {
		s.note("", err)
		return false
	}
	current := usableInterfaces(list, s.v4)
	for _, old := range s.joined {
		if !containsInterface(current, old) {
			_ = s.leave(&old.Interface) // the interface is gone, and the system has already left the group
			s.note(old.Name, nil)
		}
	}
	joined := make([]iface, 0, len(current))
	for _, i := range current {
		if !containsInterface(s.joined, i) {
			err := s.join(&i.Interface)
			s.note(i.Name, err)
			if err != nil {
				continue
			}
			added = true
		}
		joined = append(joined, i)
	}
	s.joined = joined
	if len(joined) == 0 && s.v4 { // a machine without IPv6 is not a failure
		s.note("", errors.New("no active network interface supports multicast"))
	} else {
		s.note("", nil)
	}
	return added
}

// usableInterfaces returns the network interfaces on which this process should join the multicast
// group. The loopback interface comes first.
func usableInterfaces(list []iface, v4 bool) []iface {
	var loopback, out []iface
	for _, i := range list {
		hasAddr := slices.ContainsFunc(i.addrs, func(addr netip.Addr) bool { return addr.Is4() == v4 })
		switch {
		case !hasAddr || i.Flags&net.FlagUp == 0:
		case i.Flags&net.FlagLoopback != 0:
			// IPv4 multicast works on the loopback interface, even though net.FlagMulticast is not
			// set. IPv6 multicast is not needed on this interface.
			if v4 {
				loopback = append(loopback, i)
			}
		case i.Flags&net.FlagMulticast != 0:
			out = append(out, i)
		}
	}
	out = append(loopback, out...)
	return out[:min(len(out), maxInterfaces)]
}

// containsInterface reports whether list contains i. It compares index, name and hardware
// address, because a new interface can reuse the index or the name of a removed one.
func containsInterface(list []iface, i iface) bool {
	for _, other := range list {
		if other.Index == i.Index && other.Name == i.Name && other.HardwareAddr.String() == i.HardwareAddr.String() {
			return true
		}
	}
	return false
}

func (s *interfaceConn) send(packet []byte) {
	for _, i := range s.joined {
		s.note(i.Name, s.write(packet, &i.Interface))
	}
}

func (s *interfaceConn) receive(buf []byte) (int, netip.AddrPort, error) {
	for {
		n, from, multicast, err := s.read(buf)
		if err != nil {
			return 0, netip.AddrPort{}, err
		}
		if addr, ok := from.(*net.UDPAddr); ok && multicast {
			from := addr.AddrPort()
			return n, netip.AddrPortFrom(from.Addr().Unmap(), from.Port()), nil
		}
		// Ignore unicast packets, because they can come from other networks.
	}
}

func (s *interfaceConn) close() error { return s.multicastSocket.Close() }

type ipv4Socket struct {
	*ipv4.PacketConn
	group  *net.UDPAddr
	hasDst bool // the system reports the destination of packets
}

func newIPv4Socket(conn net.PacketConn, group *net.UDPAddr) (multicastSocket, error) {
	p := ipv4.NewPacketConn(conn)
	hasDst := p.SetControlMessage(ipv4.FlagDst, true) == nil
	socket := ipv4Socket{PacketConn: p, group: group, hasDst: hasDst}
	return socket, errors.Join(p.SetMulticastLoopback(true), p.SetMulticastTTL(1))
}

func (l ipv4Socket) join(i *net.Interface) error  { return l.JoinGroup(i, l.group) }
func (l ipv4Socket) leave(i *net.Interface) error { return l.LeaveGroup(i, l.group) }

func (l ipv4Socket) write(b []byte, on *net.Interface) error {
	_, err := l.WriteTo(b, &ipv4.ControlMessage{IfIndex: on.Index}, l.group)
	return err
}

func (l ipv4Socket) read(b []byte) (int, net.Addr, bool, error) {
	n, cm, from, err := l.ReadFrom(b)
	if !l.hasDst { // the destination is unknown, so every packet counts as multicast
		return n, from, true, err
	}
	return n, from, cm != nil && cm.Dst.IsMulticast(), err
}

type ipv6Socket struct {
	*ipv6.PacketConn
	group  *net.UDPAddr
	hasDst bool // the system reports the destination of packets
}

func newIPv6Socket(conn net.PacketConn, group *net.UDPAddr) (multicastSocket, error) {
	p := ipv6.NewPacketConn(conn)
	hasDst := p.SetControlMessage(ipv6.FlagDst, true) == nil
	socket := ipv6Socket{PacketConn: p, group: group, hasDst: hasDst}
	return socket, errors.Join(p.SetMulticastLoopback(true), p.SetMulticastHopLimit(1))
}

func (l ipv6Socket) join(i *net.Interface) error  { return l.JoinGroup(i, l.group) }
func (l ipv6Socket) leave(i *net.Interface) error { return l.LeaveGroup(i, l.group) }

func (l ipv6Socket) write(b []byte, on *net.Interface) error {
	_, err := l.WriteTo(b, &ipv6.ControlMessage{IfIndex: on.Index}, l.group)
	return err
}

func (l ipv6Socket) read(b []byte) (int, net.Addr, bool, error) {
	n, cm, from, err := l.ReadFrom(b)
	if !l.hasDst { // the destination is unknown, so every packet counts as multicast
		return n, from, true, err
	}
	return n, from, cm != nil && cm.Dst.IsMulticast(), err
}
