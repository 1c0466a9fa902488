package daemon

import (
	"slices"
	"strings"
	"testing"

	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/need"
)

// The machine also has the address of a load balancer, which all machines share.
func TestJoinOnlyAdvertisesTheDefaultRoute(t *testing.T) {
	need.Long(t)
	need.Root(t)
	if !cluster.Isolated() {
		if err := cluster.RunIsolated("-test.run=^"+t.Name()+"$", "-test.v"); err != nil {
			t.Fatal(err)
		}
		return
	}
	for _, command := range []string{
		"link add eth0 up type veth peer name eth1", "link set eth1 up", "address add 10.9.0.1/24 dev eth0",
		"route add default via 10.9.0.254", "address add 10.9.9.9/32 dev lo",
	} {
		if _, err := cluster.Run("ip", strings.Fields(command)...); err != nil {
			t.Fatal(err)
		}
	}
	var s Settings
	s.Peers.Addr = ":2380"
	if got, want := s.JoinedPeerAddrs(nil), []string{"10.9.0.1:2380"}; !slices.Equal(got, want) {
		t.Errorf("addresses %v, want %v", got, want)
	}
}
