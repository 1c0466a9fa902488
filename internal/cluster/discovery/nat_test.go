package discovery

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"testing"
)

func TestAdvertiseBehindHypervisorNAT(t *testing.T) {
	nat := fakeInterface(2, "eth0", "um", "10.0.2.15", "fd17:625c:f037:2::15")
	shared := fakeInterface(3, "enp0s8", "um", "192.168.56.11")
	docker := fakeInterface(4, "docker0", "um", "172.17.0.1")
	for name, c := range map[string]struct {
		gateway [4]byte
		list    []iface
		want    string
	}{
		"shared network":      {[4]byte{10, 0, 2, 2}, []iface{nat, shared, docker}, "192.168.56.11:7"},
		"only a bridge":       {[4]byte{10, 0, 2, 2}, []iface{nat, docker}, "10.0.2.15:7"},
		"an ordinary network": {[4]byte{10, 0, 2, 1}, []iface{nat, shared}, "10.0.2.15:7"},
	} {
		table := "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\n" +
			"tun0\t00000000\t01010101\t0003\t0\t0\t0\t00000080\n" +
			fmt.Sprintf("eth0\t00000000\t%08X\t0003\t0\t0\t100\t00000000\n", binary.NativeEndian.Uint32(c.gateway[:]))
		got, err := advertise(":7", hostNetwork{
			func() ([]iface, error) { return withoutHypervisorNAT(c.list, parseGateway(table)), nil },
			func() []netip.Addr { return nat.addrs[:1] },
		})
		if err != nil || !slices.Equal(got, []string{c.want}) {
			t.Errorf("%s: got %v, %v, want %s", name, got, err, c.want)
		}
	}
}
