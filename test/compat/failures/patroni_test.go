//go:build unix

package failures

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// TestPatroniKeepsItsPrimary runs ../patroni/test_partition.py. It needs root and Debian's Patroni.
func TestPatroniKeepsItsPrimary(t *testing.T) {
	p := buildPrograms(t)
	for _, server := range []string{"etcd", "concord etcd", "concord serve"} {
		t.Run(server, func(t *testing.T) {
			network := newNetwork(t)
			c := p.newCluster(t, server, network)
			check(t, c.Launch())
			var endpoints, namespaces []string
			for _, m := range c.Members {
				endpoints = append(endpoints, "http://"+m.ClientAddr)
				namespaces = append(namespaces, string(m.Namespace))
			}
			cmd := network.Hub.Command("/usr/bin/python3", "-B", filepath.Join("..", "patroni", "test_partition.py"))
			cmd.Env = append(os.Environ(), "no_proxy=*", "ENDPOINTS="+strings.Join(endpoints, ","), "NAMESPACES="+strings.Join(namespaces, ","))
			out, err := cmd.CombinedOutput()
			t.Logf("%s", out)
			check(t, err)
		})
	}
}

// newNetwork returns three hosts, which a program in the hub can reach.
func newNetwork(t *testing.T) *cluster.Network {
	hub, err := cluster.NewNamespace("hub")
	check(t, err)
	t.Cleanup(func() { check(t, hub.Delete()) })
	network, err := cluster.NewNetwork(hub, 3, 1)
	t.Cleanup(func() { check(t, network.Close()) })
	check(t, err)
	check(t, hub.IP("addr add "+cluster.Addr(0, len(network.Hosts))+"/24 dev br0"))
	return network
}
