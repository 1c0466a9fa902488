package aging

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/backup/schedule"
	"github.com/concord-kv/concord/internal/cluster/memnet"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/member/testhooks"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/sys/dialhook"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
)

// dataDir must not exist on the real machine, because a member also asks the system about it.
const dataDir = "/simulated-disk/data"

const user, password = "root", "password of the scenario"

// cluster contains three voters with their servers and scheduled backups.
type cluster struct {
	scenario
	t         *testing.T
	start     time.Time
	net       *memnet.Network
	voters    []*machine
	endpoints []string
	store     *backupStore
}

// machine is the host of one member. Its disk outlasts the member.
type machine struct {
	*concord.Node // of the last start
	name          string
	disk          vfs.Mem

	diskCalls, snapshotReads atomic.Int64
}

func newMachine(name string) *machine {
	m := &machine{name: name}
	m.disk.Hook = func(op vfs.Op) error {
		m.diskCalls.Add(1)
		if op.Kind == vfs.OpRead && strings.Contains(op.Name, "snap") {
			m.snapshotReads.Add(1)
		}
		return nil
	}
	return m
}

func (m *machine) addr() string { return m.name + ":2380" }

func startCluster(t *testing.T, s scenario) *cluster {
	c := &cluster{scenario: s, t: t, start: time.Now(), net: memnet.New()}
	c.store = &backupStore{start: c.start, interval: s.backups.Interval}
	c.backups.Destination = c.store.String()
	c.voters = []*machine{newMachine("n1"), newMachine("n2"), newMachine("n3")}
	var connections atomic.Int64
	t.Cleanup(dialhook.Replace(func(ctx context.Context, addr string) (net.Conn, error) {
		return c.net.Dial(ctx, fmt.Sprintf("127.2.0.%d:1000", connections.Add(1)%50), addr)
	}))
	var opening sync.WaitGroup
	for _, m := range c.voters {
		opening.Go(func() { c.report("open "+m.name, c.open(t.Context(), m)) })
	}
	opening.Wait()
	if t.Failed() {
		t.FailNow()
	}
	for i, m := range c.voters {
		c.endpoints = append(c.endpoints, fmt.Sprintf("127.1.0.%d:2379", i+1))
		c.serve(m, c.endpoints[i])
	}
	c.configure()
	return c
}

// open starts the member of a machine, and waits until it is ready.
func (c *cluster) open(ctx context.Context, m *machine, opts ...concord.Option) (err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	peers := map[string]string{m.name: m.addr()}
	for _, voter := range c.voters {
		peers[voter.name] = voter.addr()
	}
	opts = append(opts, concord.Name(m.name), concord.Peers(m.addr(), peers), concord.PeerListener(c.net.Listen(m.addr())),
		concord.Logger(c.logger(m)), concord.EnableHistory(), concord.MemoryLimit(16<<30), concord.Timing(c.heartbeat, 10*c.heartbeat))
	if c.likeEtcd {
		opts = append(opts, concord.AutoCompaction(concord.Compaction{Age: c.retention}))
	}
	env := &testhooks.Environment{
		Files: &m.disk,
		Dial:  func(ctx context.Context, addr string) (net.Conn, error) { return c.net.Dial(ctx, m.addr(), addr) },
		Now:   func() int64 { return int64(c.age()) },
	}
	if m.Node, err = concord.Open(testhooks.NewContext(ctx, env), dataDir, opts...); err != nil {
		return err
	}
	if err := m.Ready(ctx); err != nil {
		_ = m.Close() // the first error is the cause
		return err
	}
	return nil
}

func (c *cluster) logger(m *machine) *slog.Logger {
	return slog.New(slog.NewTextHandler(c.t.Output(), &slog.HandlerOptions{Level: slog.LevelError})).With("member", m.name)
}

// serve runs the server and the backups of a voter until the test ends, and then closes the voter.
func (c *cluster) serve(m *machine, endpoint string) {
	cfg := server.Config{Listeners: []net.Listener{c.net.Listen(endpoint)}, Logger: c.logger(m)}
	if c.likeEtcd {
		cfg.Etcd.Quota = 2 << 30
	}
	srv, err := server.New(m.Node, m.Node, cfg)
	c.must("create a server", err)
	host := member.Of(m.Node).Backups()
	runner := &schedule.Runner{
		Host: host, Logger: c.logger(m),
		Open: func(string) (destination.Store, error) { return c.store, nil },
	}
	host.SetScheduler(runner)
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { c.report("serve clients", srv.Run(ctx)) })
	running.Go(func() { runner.Run(ctx) })
	c.t.Cleanup(func() {
		stop()
		running.Wait()
		c.report("close "+m.name, m.Close())
	})
}

func (c *cluster) configure() {
	ctx, n := c.t.Context(), c.leader()
	c.must("change the settings", n.ChangeSettings(ctx, c.change))
	c.must("configure the history", n.History().ChangeHistory(ctx, kv.HistoryChange{MaxAge: &c.historyAge}))
	change := kv.BackupScheduleChange{Destination: &c.backups.Destination, Interval: &c.backups.Interval, KeepAll: &c.backups.KeepAll}
	c.must("schedule backups", n.Capabilities().BackupScheduler.ChangeBackupSchedule(ctx, change))
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost) // a cheap login
	c.must("hash the password", err)
	c.must("add the user", errorOf(n.Admin().AddUser(ctx, kv.NewUser{Name: user, Hash: string(hash)})))
	c.must("grant the role", errorOf(n.Admin().GrantRole(ctx, user, kv.RootName)))
	c.must("enable authentication", errorOf(n.Admin().EnableAuth(ctx)))
}

// connect returns a client of one voter. It logs in with a password.
func (c *cluster) connect(voter int) (*client.Client, error) {
	return client.New(client.Config{Endpoints: c.endpoints[voter : voter+1], User: user, Password: password})
}

func (c *cluster) leader() *machine {
	for _, m := range c.voters {
		if m.Status().Role == kv.LeaderRole {
			return m
		}
	}
	c.t.Fatalf("after %v: there is no leader", c.age())
	return nil
}

func (c *cluster) age() time.Duration { return time.Since(c.start) }

// report fails the test if err is not nil. Any goroutine may call it.
func (c *cluster) report(action string, err error) {
	if err != nil {
		c.t.Errorf("after %v: %s: %v", c.age(), action, err)
	}
}

func (c *cluster) must(action string, err error) {
	if err != nil {
		c.t.Fatalf("after %v: %s: %v", c.age(), action, err)
	}
}

func errorOf[T any](_ T, err error) error { return err }
