//go:build linux

package main

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// siteDelay is the one-way latency between the two sites of the simulated network.
const siteDelay = 40 * time.Millisecond

// network simulates a main site (bridge br0) and a distant site (bridge br1). Only the last host is
// at the distant site.
//
// Network faults affect only the traffic between hosts, so the test program can always reach all
// members.
type network struct {
	*cluster.Network
	link  *delayedLink
	moves int // number of addresses that newAddr has returned
}

func (n *network) create(hosts int) (err error) {
	if n.Network, err = cluster.NewNetwork("", hosts, 2); err != nil {
		return err
	}
	if n.link, err = newDelayedLink("site0", "site1", siteDelay); err != nil {
		return err
	}
	return errors.Join(
		n.Hub.IP("addr add 10.77.0.1/24 dev br0"),
		n.Hub.IP("link set site0 master br0 up"),
		n.Hub.IP("link set site1 master br1 up"),
		n.Attach(hosts-1, 1),
		nft("add table bridge soak", "add chain bridge soak faults { type filter hook forward priority 0; }"),
		n.drop(),
	)
}

func (n *network) close() error {
	if n.Network == nil {
		return nil
	}
	return errors.Join(n.link.close(), n.Close())
}

// drop replaces the packet filter of the bridges. The new filter drops multicast packets, and the
// packets that match one of the nft expressions.
func (n *network) drop(matches ...string) error {
	commands := []string{"flush chain bridge soak faults"}
	for _, match := range append(matches, "ip daddr 224.0.0.0/4", "ip6 daddr ff00::/8") {
		commands = append(commands, "add rule bridge soak faults "+match+" drop")
	}
	return nft(commands...)
}

func nft(commands ...string) error {
	_, err := cluster.Run("nft", strings.Join(commands, "; "))
	return err
}

// ports lists the ports of the network bridge br0 that lead to the given members. The result is an
// nftables set, such as "{ p1, p2 }".
func ports(members []*member) string {
	var names []string
	for _, m := range members {
		if m.zone == distantZone {
			names = append(names, "site0")
		} else {
			names = append(names, fmt.Sprint("p", m.host))
		}
	}
	return "{ " + strings.Join(names, ", ") + " }"
}

// cut separates the given members from all other members. The given members can still reach each
// other.
func (n *network) cut(members []*member) error {
	return n.drop(fmt.Sprintf("iifname %s oifname != %[1]s", ports(members)), fmt.Sprintf("iifname != %s oifname %[1]s", ports(members)))
}

// blockIncoming drops the traffic to the Raft and gossip ports of the given members. Their outgoing
// connections still work.
func (n *network) blockIncoming(members []*member) error {
	return n.drop("oifname " + ports(members) + " meta l4proto { tcp, udp } th dport { 2380, 7946 }")
}

// newAddr returns a new IP address for a host. It differs from the initial addresses of all hosts,
// and from the last 199 addresses that newAddr has returned.
func (n *network) newAddr() string {
	n.moves++
	return cluster.Addr(0, len(n.Hosts)+n.moves%200)
}
