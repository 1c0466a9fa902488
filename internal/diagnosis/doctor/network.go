package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/concord-kv/concord/internal/cluster/discovery"
	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/kv"
)

// networkExamination returns a check of the sources of discovery, and of Linux's network limits.
func (d *Doctor) networkExamination() func(context.Context) []kv.Finding {
	limits := networkLimits{proc: os.DirFS("/proc")}
	var ownAddr netip.Addr
	return func(context.Context) []kv.Finding {
		found := sourceFindings(d.host.Name, d.host.BrokenSources())
		if d.dialed.usesKernel() {
			found = append(found, limits.findings(d.host.Name)...)
			found = append(found, d.lostAddress(&ownAddr)...)
		}
		return found
	}
}

// lostAddress reports that the machine no longer has the listed peer address of the member. A
// member behind NAT never had it, so had remembers an address that was found.
func (d *Doctor) lostAddress(had *netip.Addr) []kv.Finding {
	members := d.host.Machine.Members()
	i := slices.IndexFunc(members, func(m kv.Member) bool { return m.ID == d.host.ID && len(m.PeerAddrs) == 1 })
	if i < 0 || !d.host.HasPeerList { // other members announce their new address
		return nil
	}
	listed, err := netip.ParseAddrPort(members[i].PeerAddrs[0])
	if err != nil || listed.Addr().IsLoopback() {
		return nil
	}
	socket, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(listed.Addr(), 0)))
	if err == nil {
		_ = socket.Close() // nothing was written
		*had = listed.Addr()
	}
	if *had != listed.Addr() || !posix.IsError(err, syscall.EADDRNOTAVAIL) {
		return nil
	}
	return []kv.Finding{kv.NewFinding(kinds.Address, d.host.Name,
		fmt.Sprintf("the machine of %s has lost its IP address %v", d.host.Name, *had),
		"give the machine this address again: check its interface, DHCP, and whether IPv6 was turned off")}
}

func sourceFindings(member string, broken []discovery.Problem) []kv.Finding {
	i := slices.IndexFunc(broken, func(p discovery.Problem) bool {
		if lookup, ok := errors.AsType[*net.DNSError](p.Err); ok && !lookup.IsNotFound {
			return time.Since(p.Since) > 40*time.Second // discovery has tried again by then
		}
		return time.Since(p.Since) > 5*interval
	})
	if i < 0 {
		return nil
	}
	return []kv.Finding{kv.NewFinding(kinds.Discovery, member,
		fmt.Sprintf("%s cannot get addresses of members from its join-file or join-dns: %v", member, broken[i].Err),
		"correct the file or the DNS record, or remove the setting; new members, and members with new addresses, depend on it")}
}

// networkLimits finds the limits of the kernel that drop or delay packets without any error.
type networkLimits struct {
	proc      fs.FS
	overflows []int // the count of the listen queues at each recent measurement
}

func (n *networkLimits) findings(member string) (found []kv.Finding) {
	add := func(setting, format string, args ...any) {
		found = append(found, kv.NewFinding(kinds.SystemLimit, member,
			"the kernel of "+member+" "+fmt.Sprintf(format, args...), "raise "+setting))
	}
	tracked, maxTracked := n.setting("netfilter/nf_conntrack_count"), n.setting("netfilter/nf_conntrack_max")
	if maxTracked > 0 && tracked >= maxTracked-maxTracked/50 {
		add("net.netfilter.nf_conntrack_max", "tracks %d connections, and drops new ones at %d", tracked, maxTracked)
	}
	// The count includes other programs, so it matters only with a queue that is unusually short.
	const shortQueue, smallBuffer = 128, 32 << 10
	if queue := n.setting("core/somaxconn"); queue < 0 || queue > shortQueue {
		n.overflows = nil
	} else if dropped := n.recentOverflows(); dropped > 0 {
		add("net.core.somaxconn, and restart the member",
			"has dropped %d connection attempts at full listen queues: net.core.somaxconn is %d", dropped, queue)
	}
	for _, name := range []string{"tcp_rmem", "tcp_wmem"} {
		if size := n.setting("ipv4/" + name); size >= 0 && size < smallBuffer {
			add("net.ipv4.tcp_rmem and tcp_wmem, and restart the member", "limits TCP buffers to %d bytes (net.ipv4.%s)", size, name)
			break
		}
	}
	return found
}

// setting returns the last number of a network setting, or -1 if it is unknown.
func (n *networkLimits) setting(name string) int {
	text, _ := fs.ReadFile(n.proc, "sys/net/"+name) // empty after an error
	line := strings.TrimSpace(string(text))
	value, err := strconv.Atoi(line[strings.LastIndexByte(line, '\t')+1:])
	if err != nil {
		return -1
	}
	return value
}

func (n *networkLimits) recentOverflows() int {
	text, _ := fs.ReadFile(n.proc, "self/net/netstat") // empty after an error
	names, rest, _ := strings.Cut(string(text), "\n")
	values := strings.Fields(rest)
	i := slices.Index(strings.Fields(names), "ListenOverflows")
	if i < 0 || i >= len(values) {
		return 0
	}
	count, _ := strconv.Atoi(values[i]) // the kernel writes a number
	n.overflows = appendBounded(n.overflows, int(diagnosis.Linger/interval), count)
	return count - n.overflows[0]
}
