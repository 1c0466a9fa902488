package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/loopback"
)

// Config describes a cluster. Program, Dir and Size are required.
type Config struct {
	Program string
	Dir     string   // contains the data directories and the logs; it must exist
	Size    int      // number of members
	Flags   []string // additional flags of 'concord serve'

	// Network provides a simulated host for each member. If it is nil, the members listen on
	// loopback addresses.
	Network *Network
	// Proxy connects the members through a [Proxy], which [Cluster.Cut] needs.
	// The members must then use no TLS among themselves.
	Proxy bool
	// Customize can change the name, paths and addresses of member i before they are used. It may
	// be nil.
	Customize func(i int, m *Member)

	// Client configures the client that [Cluster.Start] creates. Without endpoints, it uses all
	// members.
	Client client.Config
	// Timeout limits each wait for the cluster; 0 means two minutes.
	Timeout time.Duration
}

// Cluster is a set of members that run as processes. Use the methods of [Member] to pause, resume,
// kill, terminate or restart one of them.
type Cluster struct {
	Members []*Member
	Client  *client.Client // set by Start or Connect

	config   Config
	proxy    *Proxy   // nil unless config.Proxy is set
	releases []func() // end the reservations of the addresses
}

// New configures a cluster with the members n1, n2 and so on, but does not start them. The caller
// may change each member's Args before the start, and must call Close.
func New(config Config) (_ *Cluster, err error) {
	config.Timeout = cmp.Or(config.Timeout, startTimeout)
	c := &Cluster{config: config}
	defer func() {
		if err != nil {
			c.Close()
		}
	}()
	for range config.Size {
		if _, err := c.Add(); err != nil {
			return nil, err
		}
	}
	if config.Proxy {
		if c.proxy, err = NewProxy(c.PeerAddrs()); err != nil {
			return nil, err
		}
	}
	for _, m := range c.Members {
		m.Args = append(m.ServeArgs("--peer-addr", m.PeerAddr, "--peers", c.Peers()), config.Flags...)
	}
	return c, nil
}

// Add assigns a name, paths and addresses to a new member. The caller must set the member's Args
// and start it. Do not call Add on a cluster that uses a [Proxy].
func (c *Cluster) Add() (_ *Member, err error) {
	i := len(c.Members)
	m := &Member{Name: fmt.Sprint("n", i+1), Program: c.config.Program}
	m.DataDir = filepath.Join(c.config.Dir, m.Name)
	m.LogFile = m.DataDir + ".log"
	if c.config.Network != nil {
		m.Namespace = c.config.Network.Hosts[i]
		m.ClientAddr = Addr(0, i) + ":2379"
		m.PeerAddr = Addr(0, i) + ":2380"
	} else {
		if m.ClientAddr, err = c.reserve(); err != nil {
			return nil, err
		}
		if m.PeerAddr, err = c.reserve(); err != nil {
			return nil, err
		}
	}
	if c.config.Customize != nil {
		c.config.Customize(i, m)
	}
	c.Members = append(c.Members, m)
	return m, nil
}

func (c *Cluster) reserve() (string, error) {
	addr, release, err := loopback.Reserve()
	if err == nil {
		c.releases = append(c.releases, release)
	}
	return addr, err
}

// Endpoints returns the client address of each member.
func (c *Cluster) Endpoints() (addrs []string) {
	for _, m := range c.Members {
		addrs = append(addrs, m.ClientAddr)
	}
	return addrs
}

// PeerAddrs returns the peer address of each member.
func (c *Cluster) PeerAddrs() (addrs []string) {
	for _, m := range c.Members {
		addrs = append(addrs, m.PeerAddr)
	}
	return addrs
}

// Peers returns the value of --peers.
func (c *Cluster) Peers() string {
	var peers []string
	for i, m := range c.Members {
		addr := m.PeerAddr
		if c.proxy != nil {
			addr = c.proxy.Addr(i)
		}
		peers = append(peers, m.Name+"="+addr)
	}
	return strings.Join(peers, ",")
}

// EtcdArgs returns the etcd command-line flags for a member. The last two arguments are URL
// schemes, such as "http".
func (c *Cluster) EtcdArgs(m *Member, clientScheme, peerScheme string) []string {
	clientURL := clientScheme + "://" + m.ClientAddr
	peerURL := peerScheme + "://" + m.PeerAddr
	return []string{
		"--name", m.Name, "--data-dir", m.DataDir,
		"--listen-client-urls", clientURL, "--advertise-client-urls", clientURL,
		"--listen-peer-urls", peerURL, "--initial-advertise-peer-urls", peerURL,
		"--initial-cluster", strings.ReplaceAll(c.Peers(), "=", "="+peerScheme+"://"),
	}
}

// Others returns all members except m.
func (c *Cluster) Others(m *Member) []*Member {
	return slices.DeleteFunc(slices.Clone(c.Members), func(other *Member) bool { return other == m })
}

// Start starts the members that are stopped, and waits until all members are ready.
func (c *Cluster) Start(ctx context.Context) error {
	if err := c.Launch(); err != nil {
		return err
	}
	if c.Client == nil {
		if err := c.Connect(c.config.Client); err != nil {
			return err
		}
	}
	return c.WaitReady(ctx, c.Members...)
}

// Launch starts the members that are stopped, and does not wait for them.
func (c *Cluster) Launch() error {
	for _, m := range c.Members {
		if m.Process != nil {
			continue
		}
		if err := m.Start(); err != nil {
			return fmt.Errorf("start %s: %w", m.Name, err)
		}
	}
	return nil
}

// Connect replaces c.Client, for example after a test has created credentials. See [Config.Client].
func (c *Cluster) Connect(config client.Config) (err error) {
	c.closeClient()
	if config.Endpoints == nil {
		config.Endpoints = c.Endpoints()
	}
	c.config.Client = config
	c.Client, err = client.New(config)
	return err
}

// WaitReady waits until each of the given members completes a linearizable read, and has thus
// applied all earlier writes. It fails early if the process of such a member ends.
func (c *Cluster) WaitReady(ctx context.Context, members ...*Member) error {
	for _, m := range members {
		if err := c.waitReady(ctx, m); err != nil {
			return fmt.Errorf("%s is not ready: %w", m.Name, err)
		}
	}
	return nil
}

func (c *Cluster) waitReady(ctx context.Context, m *Member) error {
	config := c.config.Client
	config.Endpoints = []string{m.ClientAddr}
	config.MaxBackoff = 20 * time.Millisecond // some callers measure the time of a restart
	direct, err := client.New(config)
	if err != nil {
		return err
	}
	defer direct.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := m.Ended
	go func() {
		select {
		case <-ended:
			cancel()
		case <-ctx.Done():
		}
	}()
	err = Retry(ctx, c.config.Timeout, func(ctx context.Context) error {
		_, err := direct.Range(ctx, kv.Range{Key: []byte("ready")})
		return err
	})
	if m.HasEnded() {
		return fmt.Errorf("the process has ended with %v:\n%s", m.Cmd.ProcessState, m.Output())
	}
	return err
}

// Leader waits until a member that is not stopped is the leader, and returns it. It needs c.Client.
func (c *Cluster) Leader(ctx context.Context) (*Member, error) {
	running := slices.DeleteFunc(slices.Clone(c.Members), func(m *Member) bool { return m.Process == nil })
	return Leader(ctx, c.Client, c.config.Timeout, running)
}

// Direction selects the traffic of a member that a cut blocks.
type Direction int

// Directions of a cut.
const (
	Both Direction = iota
	Inbound
	Outbound
)

// Cut blocks the traffic between m and the other members until Heal is called. Clients still reach
// m. Only one member can be cut off at a time.
func (c *Cluster) Cut(ctx context.Context, m *Member, d Direction) error {
	if c.proxy == nil {
		return errors.New("a cut needs Config.Proxy")
	}
	status, err := c.Client.Status(ctx, m.ClientAddr)
	if err != nil {
		return fmt.Errorf("request the member ID of %s: %w", m.Name, err)
	}
	i := slices.Index(c.Members, m)
	c.proxy.SetID(uint64(status.Member), i)
	c.proxy.Cut(i, d != Outbound, d != Inbound)
	return nil
}

// Heal ends a cut.
func (c *Cluster) Heal() { c.proxy.Heal() }

// Terminate stops the running members one after the other with SIGTERM. Each must exit with the
// code 0.
func (c *Cluster) Terminate() error {
	var errs []error
	for _, m := range c.Members {
		if m.Process != nil {
			errs = append(errs, m.Terminate())
		}
	}
	return errors.Join(errs...)
}

// Kill kills all members. They can be started again.
func (c *Cluster) Kill() {
	for _, m := range c.Members {
		m.Kill()
	}
}

// Close kills all members, and releases the client, the proxy and the addresses. It retains the
// files and the network. It does nothing if c is nil or closed.
func (c *Cluster) Close() {
	if c == nil {
		return
	}
	c.closeClient()
	c.Kill()
	if c.proxy != nil {
		c.proxy.Close()
	}
	for _, release := range c.releases {
		release()
	}
	c.releases = nil
}

func (c *Cluster) closeClient() {
	if c.Client != nil {
		_ = c.Client.Close() // its calls have ended
		c.Client = nil
	}
}
