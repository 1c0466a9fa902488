package discovery

import (
	"encoding/binary"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
)

// hypervisorNAT lists the default NAT networks of known hypervisors. The map key is the gateway
// address. The value is the IP address that every virtual machine in such a network gets. Other
// machines cannot connect to that address.
var hypervisorNAT = map[string]string{
	"10.0.2.2":    "10.0.2.15",    // VirtualBox, and so Vagrant; QEMU
	"192.168.5.2": "192.168.5.15", // Lima
}

// reachableInterfaces returns the interfaces at which other machines may reach this one.
func reachableInterfaces() ([]iface, error) {
	list, err := interfaces()
	return withoutHypervisorNAT(list, defaultGateway()), err
}

// withoutHypervisorNAT returns the interfaces at which other machines can reach this virtual
// machine. It returns the whole list if it finds none, or if there is no hypervisor NAT.
func withoutHypervisorNAT(list []iface, gateway netip.Addr) []iface {
	guest, err := netip.ParseAddr(hypervisorNAT[gateway.String()])
	isNAT := func(i iface) bool { return slices.Contains(i.addrs, guest) }
	if err != nil || !slices.ContainsFunc(list, isNAT) {
		return list
	}
	shared := slices.DeleteFunc(slices.Clone(list), func(i iface) bool {
		// Keep only Ethernet interfaces, which are recognized by their names. This excludes the
		// bridges of containers, whose address is the same on every machine.
		ethernet := strings.HasPrefix(i.Name, "eth") || strings.HasPrefix(i.Name, "en") || strings.HasPrefix(i.Name, "lima")
		return isNAT(i) || !ethernet || !slices.ContainsFunc(i.addrs, netip.Addr.IsGlobalUnicast)
	})
	if len(shared) == 0 {
		return list
	}
	return shared
}

// defaultGateway returns the IPv4 default gateway on Linux, and the zero value on other systems.
func defaultGateway() netip.Addr {
	table, _ := os.ReadFile("/proc/net/route") // without the file, the table is empty
	return parseGateway(string(table))
}

// parseGateway returns the gateway of the first default route in the text of /proc/net/route.
func parseGateway(table string) netip.Addr {
	const destination, gateway, mask = 1, 2, 7
	for line := range strings.Lines(table) {
		column := strings.Fields(line)
		if len(column) <= mask || column[destination] != "00000000" || column[mask] != "00000000" {
			continue
		}
		if n, err := strconv.ParseUint(column[gateway], 16, 32); err == nil {
			return netip.AddrFrom4([4]byte(binary.NativeEndian.AppendUint32(nil, uint32(n))))
		}
	}
	return netip.Addr{}
}
