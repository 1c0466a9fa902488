package processes

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/concord-kv/concord/test/compat/authority"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// patience is the timeout for starting or stopping a member on a busy machine.
const patience = 2 * time.Minute

// Names of the servers.
const (
	Etcd    = "etcd"
	Concord = "concord"
)

// Programs maps the name of a server to the path of its program.
type Programs map[string]string

// Build builds the programs in a directory.
func Build(dir string) (Programs, error) {
	p := Programs{Etcd: filepath.Join(dir, "etcd-itself"), Concord: filepath.Join(dir, "concord")}
	root, err := cluster.Root()
	if err != nil {
		return nil, err
	}
	ctx := context.Background()
	return p, errors.Join(cluster.BuildEtcd(ctx, p[Etcd]), cluster.Build(ctx, root, "./cmd/concord", p[Concord]))
}

// Security is the kind of TLS configuration for clients and members.
type Security string

// Kinds of TLS configuration.
const (
	// Plain uses no TLS.
	Plain Security = "plain"
	// TLS means that every client and every member must present a certificate. The client
	// certificate has no common name, so it does not identify a user.
	TLS Security = "tls"
	// AutoTLS uses certificates that the servers create. Clients need no certificate.
	AutoTLS Security = "auto"
)

// Config describes a cluster.
type Config struct {
	Server   string
	Members  int
	Security Security
	// Sockets is a path prefix for Unix sockets. If it is not empty, the members listen for
	// clients on these sockets instead of TCP.
	Sockets string
	// Flags contains additional flags of etcd.
	Flags []string
}

// String returns the name of the configuration for a subtest.
func (c Config) String() string { return fmt.Sprintf("%s-%d-%s", c.Server, c.Members, c.Security) }

// Cluster is a running cluster.
type Cluster struct {
	Config
	tb      testing.TB
	keys    *authority.Authority // nil without TLS
	clients []string
	members []*cluster.Member
}

// Start starts a cluster and waits until it serves.
func (p Programs) Start(tb testing.TB, cfg Config) *Cluster {
	tb.Helper()
	dir := tb.TempDir()
	processes := cluster.NewFor(tb, cluster.Config{Program: p[cfg.Server], Dir: dir, Size: cfg.Members})
	c := &Cluster{Config: cfg, tb: tb, members: processes.Members}
	scheme := "https"
	switch cfg.Security {
	case Plain:
		scheme = "http"
	case TLS:
		c.keys = authority.New(tb, "server", "peer", "", "client")
	}
	for i, m := range c.members {
		clientScheme := scheme
		if cfg.Sockets != "" {
			clientScheme = strings.Replace(scheme, "http", "unix", 1)
			m.ClientAddr = fmt.Sprint(cfg.Sockets, i)
		}
		c.clients = append(c.clients, clientScheme+"://"+m.ClientAddr)
		m.Args = append(processes.EtcdArgs(m, clientScheme, scheme), c.commonFlags()...)
		if cfg.Server == Concord {
			m.Args = append([]string{"etcd"}, m.Args...)
		}
		m.BeforeStart = func(cmd *exec.Cmd) { cmd.Dir = dir }
	}
	c.must(processes.Launch())
	for i := range cfg.Members {
		c.must(c.Ready(tb.Context(), i))
	}
	return c
}

// Endpoints returns the client URLs in the order of the members.
func (c *Cluster) Endpoints() []string { return slices.Clone(c.clients) }

// Authority returns the certificate authority that the members trust, or nil without TLS. This CA
// has already issued a certificate with the common name "client".
func (c *Cluster) Authority() *authority.Authority { return c.keys }

// ClientTLS returns the TLS configuration for clients, or nil without TLS.
func (c *Cluster) ClientTLS() *tls.Config {
	switch c.Security {
	case TLS:
		return c.keys.Client("")
	case AutoTLS:
		return &tls.Config{InsecureSkipVerify: true} // the servers created the certificates themselves
	}
	return nil
}

func (c *Cluster) commonFlags() []string {
	args := []string{"--unsafe-no-fsync", "--bcrypt-cost=4"}
	switch c.Security {
	case TLS:
		args = append(args, c.keys.Flags()...)
	case AutoTLS:
		args = append(args, "--auto-tls", "--peer-auto-tls")
	}
	return append(args, c.Flags...)
}

func (c *Cluster) must(err error) {
	c.tb.Helper()
	if err != nil {
		c.tb.Fatal(err)
	}
}

// Launch starts a stopped member and does not wait until it serves.
func (c *Cluster) Launch(i int) error { return c.members[i].Start() }

// HTTP returns an HTTP client for a member, and the base URL of the member.
func (c *Cluster) HTTP(i int) (client *http.Client, base string) {
	transport := &http.Transport{TLSClientConfig: c.ClientTLS()}
	c.tb.Cleanup(transport.CloseIdleConnections)
	base = c.clients[i]
	if c.Sockets != "" {
		_, path, _ := strings.Cut(base, "://")
		transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", path)
		}
		base = strings.Replace(strings.TrimSuffix(base, path), "unix", "http", 1) + "localhost"
	}
	return &http.Client{Transport: transport}, base
}

// Ready waits until a member reports that it is healthy. This requires a leader.
func (c *Cluster) Ready(ctx context.Context, i int) error {
	client, base := c.HTTP(i)
	return cluster.Retry(ctx, patience, func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, base+"/health", nil)
		if err != nil {
			return err
		}
		answer, err := client.Do(req)
		if err != nil {
			return err
		}
		defer answer.Body.Close()
		if body, err := io.ReadAll(answer.Body); err != nil || !strings.Contains(string(body), `"health":"true"`) {
			return fmt.Errorf("member %d is not healthy: %s, %w", i, body, err)
		}
		return nil
	})
}

// Start starts a stopped member and waits until it is healthy.
func (c *Cluster) Start(i int) {
	c.tb.Helper()
	c.must(c.Launch(i))
	c.must(c.Ready(c.tb.Context(), i))
}

// Stop stops a member with SIGTERM, as systemd does.
func (c *Cluster) Stop(i int) {
	c.tb.Helper()
	// Accept both reactions to SIGTERM: etcd ends by this signal, Concord exits with code 0.
	if err := c.members[i].Terminate(); err != nil && !strings.Contains(err.Error(), syscall.SIGTERM.String()) {
		c.tb.Fatal(err)
	}
}

// Kill stops a member with SIGKILL.
func (c *Cluster) Kill(i int) { c.members[i].Kill() }

// Client returns an etcd client that connects to the given members, or to all members if none are
// given. If change is not nil, it can modify the client's configuration.
func (c *Cluster) Client(tb testing.TB, change func(*clientv3.Config), members ...int) *clientv3.Client {
	tb.Helper()
	client, err := c.TryClient(tb, change, members...)
	if err != nil {
		tb.Fatal(err)
	}
	return client
}

// TryClient is like Client, but returns an error instead of failing the test.
func (c *Cluster) TryClient(tb testing.TB, change func(*clientv3.Config), members ...int) (*clientv3.Client, error) {
	tb.Helper()
	cfg := clientv3.Config{Endpoints: c.Endpoints(), TLS: c.ClientTLS(), DialTimeout: patience, Logger: zap.NewNop()}
	if len(members) > 0 {
		cfg.Endpoints = nil
		for _, i := range members {
			cfg.Endpoints = append(cfg.Endpoints, c.clients[i])
		}
	}
	if change != nil {
		change(&cfg)
	}
	client, err := clientv3.New(cfg)
	if err != nil {
		return nil, err
	}
	tb.Cleanup(func() { _ = client.Close() }) // the error is expected after the context has ended
	return client, nil
}

// Leader waits until a running member is the leader, and returns the index of the leader.
func (c *Cluster) Leader(ctx context.Context) (leader int) {
	c.tb.Helper()
	cluster.Until(c.tb, "a leader", func(context.Context) (err error) {
		leader, err = c.findLeader(ctx)
		return err
	})
	return leader
}

func (c *Cluster) findLeader(ctx context.Context) (int, error) {
	for i, m := range c.members {
		if m.Process == nil {
			continue
		}
		s, err := c.status(ctx, i)
		if err != nil {
			return 0, err
		}
		if s.Leader == s.Header.MemberId {
			return i, nil
		}
	}
	return 0, fmt.Errorf("no leader")
}

// status requests the status of member i with a client that knows only this member.
func (c *Cluster) status(ctx context.Context, i int) (*pb.StatusResponse, error) {
	client, err := clientv3.New(clientv3.Config{Endpoints: c.clients[i : i+1], TLS: c.ClientTLS(), Logger: zap.NewNop()})
	if err != nil {
		return nil, err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	s, err := client.Status(ctx, c.clients[i])
	return (*pb.StatusResponse)(s), err
}
