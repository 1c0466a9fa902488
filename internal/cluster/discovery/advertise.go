package discovery

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
)

// Advertise returns the addresses, as HOST:PORT, at which other processes can reach a
// listener on addr.
//   - If addr has a specific host, the result is addr itself.
//   - If the host is unspecified, the result is the global and private addresses of all
//     active network interfaces, IPv4 first, at most [MaxAddrs].
//   - If the machine has a default route, only the source addresses of that route are
//     returned. Addresses of bridges and tunnels are often the same on every machine, and
//     two members must not have the same address.
//   - If that route leads through the NAT of a hypervisor, which gives all its virtual machines the
//     same address, the addresses of the other Ethernet interfaces are returned instead, if there
//     are any.
//   - Addresses of container bridges, such as docker0, are returned only if there are no others.
//   - Loopback addresses are returned only if there are no others.
func Advertise(addr string) ([]string, error) {
	return advertise(addr, hostNetwork{interfaces: reachableInterfaces, outgoing: outgoing})
}

// AdvertiseAll is like [Advertise], but appends the addresses of the other networks of this
// machine. A member uses it if it does not know in which network the other members will run.
func AdvertiseAll(addr string) ([]string, error) {
	all, err := Advertise(addr)
	noRoute := func() []netip.Addr { return nil }
	others, _ := advertise(addr, hostNetwork{interfaces: reachableInterfaces, outgoing: noRoute}) // an error equals that of Advertise
	for _, other := range others {
		if len(all) < MaxAddrs && !slices.Contains(all, other) {
			all = append(all, other)
		}
	}
	return all, err
}

// AdvertiseTo is like [Advertise], but uses the route to peer, which is IP:PORT, instead of the
// default route. It uses the default route if there is no route to peer.
func AdvertiseTo(addr, peer string) ([]string, error) {
	if source := sourceAddrs(peer); len(source) > 0 && !source[0].IsLoopback() {
		routeToPeer := func() []netip.Addr { return source }
		addrs, err := advertise(addr, hostNetwork{interfaces: reachableInterfaces, outgoing: routeToPeer})
		if len(addrs) > 0 {
			return addrs, err
		}
	}
	return Advertise(addr)
}

// IsFallback reports whether [Advertise] selects ip only because this machine has no network: it is
// a loopback address, or that of a container bridge.
func IsFallback(ip netip.Addr) bool {
	if ip.IsLoopback() {
		return true
	}
	list, _ := reachableInterfaces() // Advertise reports the error
	return isFallbackBridge(ip, list, outgoing())
}

func isFallbackBridge(ip netip.Addr, list []iface, outgoing []netip.Addr) bool {
	isBridge := slices.ContainsFunc(list, func(i iface) bool { return isContainerDevice(i.Name) && slices.Contains(i.addrs, ip) })
	return isBridge && !slices.Contains(outgoing, ip) && slices.Contains(selectAddrs(list, outgoing), ip)
}

// isContainerDevice reports whether the named network interface was created for containers or
// virtual machines, such as docker0. Such interfaces often have the same IP address on every host.
func isContainerDevice(name string) bool {
	const prefixes = "docker podman nerdctl cni cbr virbr lxcbr lxdbr incusbr mpqemubr vmnet flannel cilium_ kube- nodelocaldns"
	network, ok := strings.CutPrefix(name, "br-") // Docker appends 12 digits of the ID of the network
	isDockerBridge := ok && len(network) == 12 && strings.Trim(network, "0123456789abcdef") == ""
	hasKnownPrefix := slices.ContainsFunc(strings.Fields(prefixes), func(prefix string) bool { return strings.HasPrefix(name, prefix) })
	return isDockerBridge || hasKnownPrefix
}

// hostNetwork provides the network addresses of this machine. Tests replace it.
type hostNetwork struct {
	interfaces func() ([]iface, error)
	// outgoing returns the source addresses of packets to the internet. It is empty if there is no
	// route.
	outgoing func() []netip.Addr
}

type iface struct {
	net.Interface
	addrs []netip.Addr
}

func advertise(addr string, network hostNetwork) ([]string, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, fmt.Errorf("invalid listen address %q: %w", addr, err)
	}
	ip, err := netip.ParseAddr(host)
	unspecifiedIP := err == nil && ip.IsUnspecified()
	if host != "" && !unspecifiedIP {
		return []string{addr}, nil
	}
	list, err := network.interfaces()
	if err != nil {
		return nil, fmt.Errorf("list network interfaces: %w", err)
	}
	addrs := selectAddrs(list, network.outgoing())
	if ip.Is4() { // an IPv4 listener accepts no IPv6 connections
		addrs = slices.DeleteFunc(addrs, netip.Addr.Is6)
	}
	out := make([]string, len(addrs))
	for i, ip := range addrs {
		out[i] = net.JoinHostPort(ip.String(), port)
	}
	return out, nil
}

// selectAddrs returns the addresses at which other processes can reach this machine, best first.
func selectAddrs(list []iface, outgoing []netip.Addr) []netip.Addr {
	var found, bridges, loopback []netip.Addr
	for _, i := range list {
		if i.Flags&net.FlagUp == 0 {
			continue
		}
		for _, ip := range i.addrs {
			ip = ip.Unmap()
			switch {
			case ip.IsLoopback():
				loopback = append(loopback, ip)
			case !ip.IsGlobalUnicast() || ip.Zone() != "" || slices.Contains(found, ip): // private addresses count as global
			case isContainerDevice(i.Name) && !slices.Contains(outgoing, ip):
				bridges = append(bridges, ip)
			default:
				found = append(found, ip)
			}
		}
	}
	if len(found) == 0 {
		found = bridges
	}
	if len(found) == 0 {
		found = loopback
	}
	if slices.ContainsFunc(found, func(ip netip.Addr) bool { return slices.Contains(outgoing, ip) }) {
		// Keep only addresses with a route to the internet. This removes the addresses of container
		// bridges, which can be the same on all machines.
		found = slices.DeleteFunc(found, func(ip netip.Addr) bool { return !slices.Contains(outgoing, ip) })
	}
	slices.SortStableFunc(found, func(a, b netip.Addr) int { return cmp.Compare(a.BitLen(), b.BitLen()) })
	return found[:min(len(found), MaxAddrs)]
}

// maxInterfacesRead is the maximum number of network interfaces whose addresses are read. The limit
// is needed because each read is slow on a machine with hundreds of containers. Interfaces with a
// low index are read first; the interfaces of containers have the highest indexes.
const maxInterfacesRead = 64

func interfaces() ([]iface, error) {
	list, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	list = slices.DeleteFunc(list, func(i net.Interface) bool { return i.Flags&net.FlagUp == 0 })
	slices.SortFunc(list, func(a, b net.Interface) int { return cmp.Compare(a.Index, b.Index) })
	var out []iface
	for _, i := range list[:min(len(list), maxInterfacesRead)] {
		addrs, err := i.Addrs()
		if err != nil {
			continue // the interface was removed in the meantime
		}
		entry := iface{Interface: i}
		for _, addr := range addrs {
			if ipnet, ok := addr.(*net.IPNet); ok {
				if ip, ok := netip.AddrFromSlice(ipnet.IP); ok {
					entry.addrs = append(entry.addrs, ip.Unmap())
				}
			}
		}
		out = append(out, entry)
	}
	return out, nil
}

// outgoing returns the source addresses that this machine uses for packets to the internet. It
// looks up the routes to two addresses that are reserved for documentation (RFC 5737, RFC 3849),
// and sends no packet.
func outgoing() []netip.Addr { return sourceAddrs("198.51.100.1:9", "[2001:db8::1]:9") }

// sourceAddrs returns the source addresses of packets to the destinations, which are IP:PORT. To
// find them, it connects UDP sockets, which sends no packet.
func sourceAddrs(destinations ...string) []netip.Addr {
	var out []netip.Addr
	for _, dest := range destinations {
		to, err := netip.ParseAddrPort(dest)
		if err != nil {
			continue
		}
		conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(to))
		if err != nil {
			continue // no route
		}
		if addr, ok := conn.LocalAddr().(*net.UDPAddr); ok {
			out = append(out, addr.AddrPort().Addr().Unmap())
		}
		_ = conn.Close() // no packet was sent
	}
	return out
}
