package concordtest

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/member/testhooks"
	"github.com/concord-kv/concord/internal/storage/vfs"
)

// member is a member of the test cluster. It remains the same object when the
// member restarts.
type member struct {
	// Set once.
	name, addr string

	disk *disk
	// empty is true if the member has no data, and must join the cluster at its next start.
	empty bool

	// The current or last run.
	running bool
	node    *concord.Node
	env     *testhooks.Environment
	log     *logWriter
}

// disk is an in-memory file system. While removed is true, all file operations fail.
type disk struct {
	vfs.Mem
	removed atomic.Bool
}

func newDisk() *disk {
	d := &disk{}
	d.Hook = func(vfs.Op) error {
		if d.removed.Load() {
			return syscall.EIO
		}
		return nil
	}
	return d
}

// crash discards some or all data that was not synced. Call it only after the member
// has ended.
func (d *disk) crash() {
	d.Crash(rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())))
	d.removed.Store(false)
}

// logWriter writes a member's log to the test output until stopped is set.
type logWriter struct {
	t       testing.TB
	stopped atomic.Bool
}

func (j *logWriter) Write(b []byte) (int, error) {
	if j.stopped.Load() {
		return len(b), nil
	}
	return j.t.Output().Write(b)
}

func (c *Cluster) open(ctx context.Context, m *member) error {
	c.mu.Lock()
	m.log = &logWriter{t: c.t}
	m.env = &testhooks.Environment{
		Files: m.disk,
		Dial:  func(ctx context.Context, addr string) (net.Conn, error) { return c.net.Dial(ctx, m.addr, addr) },
		Now:   func() int64 { return int64(time.Since(c.startTime)) },

		AdvancesTime: true,
	}
	peers := map[string]string{}
	for _, other := range c.members {
		peers[other.name] = other.addr
	}
	c.mu.Unlock()
	opts := []concord.Option{
		concord.Timing(heartbeat, election),
		concord.Logger(slog.New(slog.NewTextHandler(m.log, nil)).With("member", m.name)),
	}
	opts = append(opts, c.opts...)
	opts = append(opts, concord.Name(m.name), concord.Peers(m.addr, peers), concord.PeerListener(c.net.Listen(m.addr)))
	if m.empty && len(peers) > 1 {
		opts = append(opts, concord.Rejoin())
	}
	node, err := concord.Open(testhooks.NewContext(ctx, m.env), m.name, opts...)
	if err != nil {
		c.net.Stop(m.addr)
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	m.node, m.running, m.empty = node, true, false
	return nil
}

func (c *Cluster) markStopped(m *member) (was bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	was, m.running = m.running, false
	return was
}

func (c *Cluster) shutDown() {
	var group sync.WaitGroup
	for _, m := range c.members {
		if !c.markStopped(m) {
			continue
		}
		group.Go(func() {
			if err := m.node.Err(); err != nil && !errors.Is(err, concord.ErrRemoved) {
				c.t.Errorf("concordtest: %s stopped because of an error: %v", m.name, err)
			}
			if err := m.env.Member.Kill(); err != nil {
				c.t.Errorf("concordtest: stop %s: %v", m.name, err)
			}
		})
	}
	group.Wait()
}
