package discovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// Timing and limits of gossip.
const (
	// joinInterval is the time between two attempts to contact a discovered process that is not a
	// gossip peer yet.
	joinInterval = time.Second
	// addrCheckInterval is the time between two checks that the gossip address still belongs to
	// this machine. A process that has no cluster yet uses joinInterval instead.
	addrCheckInterval = 10 * time.Second
	// leaveTimeout limits how long this process waits while it notifies other processes that it is
	// leaving. The time is enough for one or two gossip rounds of 200 ms. Processes that miss the
	// message detect later that this process has stopped.
	leaveTimeout = 300 * time.Millisecond
	// maxJoins is the maximum number of concurrent attempts to start gossip with another process.
	maxJoins = 8
)

// anyIPv4 is the address with which memberlist listens on all addresses, including IPv6 if
// available.
const anyIPv4 = "0.0.0.0"

// gossip distributes announcements with hashicorp/memberlist, an implementation of SWIM (Das,
// Gupta, Motivala, "SWIM: Scalable Weakly-consistent Infection-style Process Group Membership
// Protocol", DSN 2002). Announcements are sent as broadcasts and in full state exchanges. The
// failure detector of memberlist is used only to update the time at which a process was last seen.
type gossip struct {
	cfg      Gossip
	keys     *memberlist.Keyring
	registry *registry
	problems *problems
	logger   *slog.Logger
	host     hostNetwork
	changed  chan struct{} // an announcement of this or another process has changed
	queue    *memberlist.TransmitLimitedQueue

	mu           sync.Mutex
	countMembers func() int // number of processes in the current session
}

func gossipSources(d *Discovery) ([]source, error) {
	cfg := d.cfg.Gossip
	if cfg.Off || len(d.cfg.GossipKeys) == 0 {
		return nil, nil
	}
	if err := checkGossipKeys(d.cfg.GossipKeys); err != nil {
		return nil, err
	}
	ring, err := memberlist.NewKeyring(d.cfg.GossipKeys, d.cfg.GossipKeys[0])
	if err != nil {
		return nil, err
	}
	d.keyring = ring
	if cfg.Addr != "" {
		if _, _, err := parseListenAddr(cfg.Addr); err != nil {
			return nil, err
		}
	}
	if _, err := netip.ParseAddrPort(cfg.Advertise); cfg.Advertise != "" && err != nil {
		return nil, fmt.Errorf("invalid gossip address to advertise %q: %w", cfg.Advertise, err)
	}
	g := &gossip{
		cfg: cfg, keys: ring, registry: d.registry, problems: d.problems, logger: d.cfg.Logger,
		host: hostNetwork{
			interfaces: reachableInterfaces,
			outgoing:   outgoing,
		}, changed: make(chan struct{}, 1), countMembers: func() int { return 1 },
	}
	g.queue = &memberlist.TransmitLimitedQueue{NumNodes: g.memberCount, RetransmitMult: memberlist.DefaultLANConfig().RetransmitMult}
	d.registry.onSelfChange = append(d.registry.onSelfChange, func() { signal(g.changed) })
	d.registry.onNewer = append(d.registry.onNewer, func(a Announcement, age time.Duration) {
		g.broadcast(a, age)
		signal(g.changed) // maintain may have to join the new process
	})
	return []source{g}, nil
}

func parseListenAddr(addr string) (host string, port int, err error) {
	host, text, err := net.SplitHostPort(addr)
	if err != nil {
		return "", 0, fmt.Errorf("invalid gossip address %q: %w", addr, err)
	}
	n, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return "", 0, fmt.Errorf("invalid gossip address %q: the port is missing or not a number from 0 to 65535", addr)
	}
	if host == "" {
		host = anyIPv4
	}
	if net.ParseIP(host) == nil {
		return "", 0, fmt.Errorf("invalid gossip address %q: the host must be an IP address", addr)
	}
	return host, int(n), nil
}

func (g *gossip) name() string { return "gossip" }

func (g *gossip) memberCount() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.countMembers()
}

// errAddressChanged means that gossip must restart, because its address no longer belongs
// to this machine.
var errAddressChanged = errors.New("the address of this machine has changed")

// run takes part in gossip until ctx ends or gossip fails. When the address of this
// machine changes, run restarts gossip with the new address.
func (g *gossip) run(ctx context.Context) error {
	err := g.runSession(ctx)
	for errors.Is(err, errAddressChanged) && ctx.Err() == nil {
		g.logger.Info("discovery: gossip restarts with the new address of this machine")
		err = g.runSession(ctx)
	}
	return err
}

func (g *gossip) runSession(ctx context.Context) (err error) {
	transport, err := g.listen()
	if err != nil {
		return err
	}
	addr, err := g.advertisedAddr(transport.GetAutoBindPort())
	if err != nil {
		return errors.Join(err, transport.Shutdown())
	}
	self, _ := g.registry.current()
	list, err := memberlist.Create(g.config(self.ID, addr, transport))
	if err != nil {
		return errors.Join(err, transport.Shutdown())
	}
	g.setMemberCount(list.NumMembers)
	g.registry.setGossipAddr(addr.String())
	g.problems.report(g.name(), "", nil)
	defer func() {
		g.registry.setGossipAddr("")
		if leaveErr := list.Leave(leaveTimeout); leaveErr != nil {
			g.logger.Debug("discovery: could not notify other processes that gossip ends", "error", leaveErr)
		}
		g.setMemberCount(func() int { return 1 })
		err = errors.Join(err, list.Shutdown())
	}()
	return g.maintain(ctx, list, transport, addr)
}

func (g *gossip) setMemberCount(count func() int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.countMembers = count
}

func (g *gossip) listen() (*boundedTransport, error) {
	if g.cfg.Addr != "" {
		host, port, err := parseListenAddr(g.cfg.Addr)
		if err != nil {
			return nil, err
		}
		return newBoundedTransport(host, port, g.debugLogger())
	}
	return g.listenDefault(cmp.Or(g.cfg.Host, anyIPv4), DefaultGossipPort)
}

// listenDefault opens the given port, or a free port if the given one is in use.
func (g *gossip) listenDefault(host string, port int) (*boundedTransport, error) {
	transport, err := newBoundedTransport(host, port, g.debugLogger())
	if err == nil {
		return transport, nil
	}
	transport, retryErr := newBoundedTransport(host, 0, g.debugLogger())
	if retryErr != nil {
		return nil, retryErr
	}
	g.logger.Info("discovery: default gossip port not available, using another port", "port", transport.GetAutoBindPort(), "because", err)
	return transport, nil
}

func (g *gossip) advertisedAddr(port int) (netip.AddrPort, error) {
	all, err := g.reachableAddrs(port)
	if err == nil && len(all) == 0 {
		err = errors.New("this machine has no address for gossip")
	}
	if err != nil {
		return netip.AddrPort{}, err
	}
	return all[0], nil
}

func (g *gossip) reachableAddrs(port int) ([]netip.AddrPort, error) {
	at := g.cfg.Advertise
	if at == "" {
		host, _, _ := net.SplitHostPort(g.cfg.Addr) // validated by gossipSources; an empty host means all addresses
		at = net.JoinHostPort(cmp.Or(host, g.cfg.Host), strconv.Itoa(port))
	}
	list, err := advertise(at, g.host)
	if err != nil {
		return nil, err
	}
	out := make([]netip.AddrPort, len(list))
	for i, addr := range list {
		if out[i], err = netip.ParseAddrPort(addr); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// config returns the memberlist configuration for a local network.
func (g *gossip) config(id uint64, addr netip.AddrPort, transport *boundedTransport) *memberlist.Config {
	cfg := memberlist.DefaultLANConfig()
	// The random suffix lets this process rejoin with a new address. memberlist rejects a new
	// address for a name that is in use.
	cfg.Name = fmt.Sprintf("%016x-%08x", id, rand.Uint32())
	cfg.Keyring = g.keys // shared by all sessions, updated by SetGossipKeys
	cfg.Transport = transport
	cfg.AdvertiseAddr = addr.Addr().String()
	cfg.AdvertisePort = int(addr.Port())
	cfg.TCPTimeout = cmp.Or(g.cfg.Timeout, defaultQueryTimeout)
	cfg.EnableCompression = false // messages are small
	cfg.Delegate = delegate{g: g}
	cfg.Logger = g.debugLogger()
	return cfg
}

// idFromName returns the process ID in a memberlist node name, or 0 if the name has another format.
func idFromName(name string) uint64 {
	text, _, _ := strings.Cut(name, "-")
	id, err := strconv.ParseUint(text, 16, 64)
	if err != nil {
		return 0
	}
	return id
}

// debugLogger returns a logger for memberlist that logs at debug level. Most of its
// errors are temporary, or caused by packets of other clusters.
func (g *gossip) debugLogger() *log.Logger { return log.New(debugWriter{logger: g.logger}, "", 0) }

type debugWriter struct{ logger *slog.Logger }

func (l debugWriter) Write(p []byte) (int, error) {
	l.logger.Debug("discovery: gossip", "text", strings.TrimSpace(string(p)))
	return len(p), nil
}

// addrCheckIsDue reports whether it is time to check the gossip address again, given the time since
// the last check.
func (g *gossip) addrCheckIsDue(since time.Duration) bool {
	if since >= addrCheckInterval {
		return true
	}
	return since >= joinInterval/2 && g.registry.waitsForCluster()
}

// maintain starts gossip with all known processes and sends them changed announcements,
// until ctx ends. It returns errAddressChanged if addr no longer belongs to this machine.
func (g *gossip) maintain(ctx context.Context, list *memberlist.Memberlist, transport *boundedTransport, addr netip.AddrPort) error {
	j := joiner{
		list: list, problems: g.problems, ended: func() bool { return transport.ctx.Err() != nil },
		retries: map[string]retry{}, running: make(chan struct{}, maxJoins),
	}
	defer j.wg.Wait()
	defer transport.interrupt()
	ticker := time.NewTicker(joinInterval)
	defer ticker.Stop()
	sentStamp, checkedAt := uint64(0), time.Now()
	for {
		if self, ok := g.registry.current(); ok && self.Stamp != sentStamp {
			g.broadcast(self, 0)
			sentStamp = self.Stamp
		}
		connected := map[uint64]bool{}
		for _, n := range list.Members() {
			connected[idFromName(n.Name)] = true
		}
		j.join(g.registry.gossipTargets(connected))
		if g.addrCheckIsDue(time.Since(checkedAt)) {
			checkedAt = time.Now()
			if all, err := g.reachableAddrs(int(addr.Port())); err == nil && !slices.Contains(all, addr) {
				return errAddressChanged
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-g.changed:
		case <-ticker.C:
		}
	}
}
