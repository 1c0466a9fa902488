package doctor

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/kv"
)

// peerMachine identifies the machine of another member by its hardware address. Nothing else tells
// a stopped member from a second machine with its IP address: both refuse connections.
type peerMachine struct {
	ip     string
	own    string // the hardware address at which the member has responded
	latest string // the hardware address of ip at the latest measurement
}

// measure updates m, and reports whether another machine responds in place of the member.
func (m *peerMachine) measure(p transport.PeerStatus, hardwareOf func(ip string) string) (isTaken bool) {
	if p.Connected {
		addr, err := netip.ParseAddrPort(p.Addr)
		if err != nil || addr.Addr().IsLoopback() {
			*m = peerMachine{}
		} else if ip := addr.Addr().String(); ip != m.ip {
			*m = peerMachine{ip: ip}
		}
	}
	if m.ip == "" {
		return false
	}
	previous := m.latest
	m.latest = hardwareOf(m.ip)
	responds := p.Connected && p.Silent < interval
	// A single measurement can be newer than the response, and thus belong to another machine.
	if responds && m.latest == previous {
		m.own = m.latest
	}
	return !responds && m.own != "" && m.latest != "" && m.latest != m.own
}

// hardwareIn looks up an IP address in the text of Linux's ARP table. It returns "" if the table
// has no complete entry.
func hardwareIn(table, ip string) string {
	const address, flags, hardware = 0, 2, 3
	for line := range strings.Lines(table) {
		if columns := strings.Fields(line); len(columns) > hardware && columns[address] == ip && columns[flags] != "0x0" {
			return columns[hardware]
		}
	}
	return ""
}

func readARPTable() string {
	table, _ := os.ReadFile("/proc/self/net/arp") // without it, the check finds nothing
	return string(table)
}

// machineExamination returns a check for members whose IP address another machine has taken.
func (d *Doctor) machineExamination() func(context.Context) []kv.Finding {
	var machines map[uint64]peerMachine
	var seen streaks
	return func(context.Context) (found []kv.Finding) {
		if d.host.Transport == nil || d.server.Load() == nil {
			return nil
		}
		table := sync.OnceValue(readARPTable)
		peers := d.host.Transport.Peers()
		before := machines
		machines = map[uint64]peerMachine{}
		for _, p := range peers {
			m := before[p.ID]
			isTaken := m.measure(p, func(ip string) string { return hardwareIn(table(), ip) })
			machines[p.ID] = m
			if !isTaken {
				continue
			}
			name := d.nameOf(kv.MemberID(p.ID).String())
			isSuccessor := func(other transport.PeerStatus) bool {
				return other.ID != p.ID && strings.HasPrefix(other.Addr, m.ip+":")
			}
			if slices.ContainsFunc(peers, isSuccessor) || slices.Contains(d.host.Reports.EmptyStarts(diagnosis.Linger), name) {
				continue
			}
			found = append(found, kv.NewFinding(kinds.AddressTaken, name,
				fmt.Sprintf("another machine uses the IP address %s of %s: its hardware address is %s instead of %s", m.ip, name, m.latest, m.own),
				"give that machine another IP address; if it replaces the machine of "+name+", start the member there"))
		}
		return seen.confirmed(found)
	}
}
