package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/bench"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// connections is the number of connections that etcd's Go client opens to each cluster.
const connections = 10

// Concord and etcd get these election settings whenever both run with etcd's flags.
const (
	heartbeatInterval = 100 * time.Millisecond
	electionTimeout   = time.Second
)

// servers contains the server processes of one store, and the connections of the clients.
type servers struct {
	*cluster.Cluster
	name      string
	program   string
	endpoints []string // URLs
	conns     []*clientv3.Client
	// certificates is nil unless the layout is secure.
	certificates *certificates
	// These fields hold the test data and the clients for benchmarks that use Concord's Go client
	// instead of etcd's. The first such benchmark sets them.
	own        *bench.Data
	ownClients []*client.Client
}

// layout describes a cluster.
type layout struct {
	members   int
	roundTrip time.Duration // added between the members
	retention time.Duration // if not 0, the value of --auto-compaction-retention
	secure    bool          // TLS for clients, mutual TLS between the members, and authentication
}

// needsEtcdFlags reports whether Concord runs as 'concord etcd', with the same flags as etcd.
func (l layout) needsEtcdFlags() bool { return l.retention > 0 || l.secure }

func (l layout) scheme() string {
	if l.secure {
		return "https"
	}
	return "http"
}

// withCluster starts a new cluster of the named product, such as etcd or Concord, and calls f.
// Afterwards, it stops the cluster, cancels the context of f, and deletes the data.
func (s *settings) withCluster(ctx context.Context, name string, l layout, f func(context.Context, *servers) error) error {
	dir, err := os.MkdirTemp(s.dir, "cluster-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // after the members have stopped, because etcd logs a warning for each closed stream
	c := &servers{name: name, program: s.programs[name]}
	if c.Cluster, err = cluster.New(cluster.Config{Program: c.program, Dir: dir, Size: l.members}); err != nil {
		return err
	}
	defer c.stop()
	if l.secure {
		if c.certificates, err = newCertificates(dir); err != nil {
			return err
		}
	}
	for _, m := range c.Members {
		m.Args = append(c.args(m, l), "--log-level", "error")
		m.BeforeStart = prepareCommand
		c.endpoints = append(c.endpoints, l.scheme()+"://"+m.ClientAddr)
	}
	if l.roundTrip > 0 {
		if err := c.addDistance(ctx, l.roundTrip); err != nil {
			return err
		}
	}
	if err := c.Launch(); err != nil {
		return err
	}
	if err := c.connect(ctx, account{}); err != nil {
		return err
	}
	if l.secure {
		if err := c.enableAuth(ctx); err != nil {
			return err
		}
	}
	return f(ctx, c)
}

func (c *servers) args(m *cluster.Member, l layout) []string {
	etcd := append(c.EtcdArgs(m, l.scheme(), l.scheme()), "--quota-backend-bytes", "8589934592",
		"--heartbeat-interval", fmt.Sprint(heartbeatInterval.Milliseconds()), "--election-timeout", fmt.Sprint(electionTimeout.Milliseconds()))
	if l.secure {
		etcd = append(etcd, c.certificates.memberFlags()...)
	}
	if l.retention > 0 {
		etcd = append(etcd, "--auto-compaction-retention", l.retention.String())
	}
	switch {
	case c.name == "etcd":
		return etcd
	case l.needsEtcdFlags():
		return append([]string{"etcd", "--enable-pprof"}, etcd...) // 'concord serve' always offers profiles
	case l.members == 1:
		return m.ServeArgs()
	}
	return m.Args
}

func prepareCommand(cmd *exec.Cmd) {
	cmd.Stderr = os.Stderr
	// Members of version 0.1.0 reject the environment variables that select a client profile, so
	// remove these variables.
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "CONCORD_PROFILE") })
}

// leader returns the position of the leader in the list of members, or -1.
func (c *servers) leader(ctx context.Context) int {
	for i, endpoint := range c.endpoints {
		s, err := c.conns[i].Status(ctx, endpoint)
		if err == nil && s.Leader == s.Header.MemberId {
			return i
		}
	}
	return -1
}

// connect opens the connections and waits until the members accept writes. The first
// connection goes to the first member, the second to the second, and so on.
func (c *servers) connect(ctx context.Context, a account) error {
	for i := range connections {
		client, err := c.dial(a, c.endpoints[i%len(c.endpoints)])
		if err != nil {
			return err
		}
		c.conns = append(c.conns, client)
	}
	for _, client := range c.conns {
		if err := waitForPut(ctx, client); err != nil {
			return err
		}
	}
	return nil
}

func (c *servers) dial(a account, endpoints ...string) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{
		Endpoints: endpoints, DialTimeout: 30 * time.Second, TLS: c.clientTLS(), Username: a.name, Password: a.password,
		MaxCallRecvMsgSize: 1 << 30, Logger: zap.NewNop(), // a logger would print every call that fails while the members start
	})
}

// clientTLS returns nil unless the layout is secure.
func (c *servers) clientTLS() *tls.Config {
	if c.certificates == nil {
		return nil
	}
	return c.certificates.client.Clone()
}

func waitForPut(ctx context.Context, client *clientv3.Client) error {
	return cluster.Retry(ctx, time.Minute, func(ctx context.Context) error {
		_, err := client.Put(ctx, "ready", "")
		return err
	})
}

func (c *servers) disconnect() {
	for _, conn := range c.conns {
		_ = conn.Close() // its calls have ended
	}
	c.conns = nil
}

func (c *servers) stop() {
	c.disconnect()
	for _, own := range c.ownClients {
		_ = own.Close()
	}
	c.Close()
}

// usage is the CPU time and the number of context switches of all members.
type usage struct {
	cpu      time.Duration
	switches int64
}

func (u usage) since(before usage) usage {
	return usage{cpu: u.cpu - before.cpu, switches: u.switches - before.switches}
}

// per returns the CPU time and the number of context switches per operation.
func (u usage) per(operations float64) result {
	return result{cpu: u.cpu.Seconds() * 1e6 / operations, switches: float64(u.switches) / operations}
}

func (c *servers) usage() (u usage, err error) {
	for _, m := range c.Members {
		switches, err := m.ContextSwitches()
		if err != nil {
			return usage{}, err
		}
		u.switches += switches
	}
	u.cpu, err = c.cpu()
	return u, err
}

// cpu returns the CPU time that all members have used.
func (c *servers) cpu() (total time.Duration, err error) {
	for _, m := range c.Members {
		// Linux derives the ID of a process's clock from the process ID and a clock type. Type 2 is
		// the CPU time: see clock_getcpuclockid(3). This clock is more precise than /proc, which
		// counts in hundredths of a second.
		const scheduled = 2
		var taken unix.Timespec
		if err := unix.ClockGettime(int32(^m.Cmd.Process.Pid<<3|scheduled), &taken); err != nil {
			return 0, fmt.Errorf("CPU time of process %d: %w", m.Cmd.Process.Pid, err)
		}
		total += time.Duration(taken.Nano())
	}
	return total, nil
}

// memory returns the sum of a field of /proc/PID/status over all members, in MiB. The
// field is VmRSS or VmHWM, for example.
func (c *servers) memory(field string) (total float64, err error) {
	for _, m := range c.Members {
		bytes, err := m.Memory(field)
		if err != nil {
			return 0, err
		}
		total += float64(bytes) / (1 << 20)
	}
	return total, nil
}

// resetPeakMemory resets VmHWM, the peak resident memory, to the current resident memory.
func (c *servers) resetPeakMemory() error {
	for _, m := range c.Members {
		if err := m.ResetPeakMemory(); err != nil {
			return err
		}
	}
	return nil
}
