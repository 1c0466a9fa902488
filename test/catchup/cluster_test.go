package catchup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/cluster/memnet"
	"github.com/concord-kv/concord/internal/member/testhooks"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

// cluster has the default timing.
type cluster struct {
	t       *testing.T
	options []concord.Option
	network *memnet.Network
	began   time.Time
	members sync.Map          // *member by address
	peers   map[string]string // of all members so far
}

type member struct {
	*concord.Node
	name, addr string
	peers      map[string]string // as at the first start
	disk       vfs.Mem
	env        *testhooks.Environment // nil while the member is stopped

	// rate limits each connection to this member, in bytes per second, unless it is 0. received
	// counts while it applies.
	rate, received atomic.Int64
}

// slowConn is a connection to the member to.
type slowConn struct {
	net.Conn
	to *member
}

func (c slowConn) Write(b []byte) (n int, err error) {
	rate := c.to.rate.Load()
	if rate == 0 {
		return c.Conn.Write(b)
	}
	for part := range slices.Chunk(b, 16<<10) {
		time.Sleep(time.Duration(len(part)) * time.Second / time.Duration(rate))
		written, err := c.Conn.Write(part)
		n += written
		c.to.received.Add(int64(written))
		if err != nil {
			return n, err
		}
	}
	return n, nil
}

// withCluster runs test with a cluster whose first member is the leader.
func withCluster(t *testing.T, size int, options []concord.Option, test func(*testing.T, *cluster, []*member)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, options: options, network: memnet.New(), began: time.Now(), peers: map[string]string{}}
		var members []*member
		for range size {
			members = append(members, c.newMember())
		}
		var starts sync.WaitGroup
		for _, m := range members {
			m.peers = maps.Clone(c.peers)
			starts.Go(func() { c.start(m) })
		}
		starts.Wait()
		c.moveLeader(members[0])
		time.Sleep(5 * time.Second) // the first status reports of the members
		test(t, c, members)
	})
}

func (c *cluster) newMember() *member {
	name := fmt.Sprint("n", len(c.peers)+1)
	m := &member{name: name, addr: name + ":2380"}
	c.peers[name] = m.addr
	m.peers = maps.Clone(c.peers)
	c.members.Store(m.addr, m)
	c.t.Cleanup(func() {
		m.rate.Store(0)
		c.kill(m)
		time.Sleep(time.Minute) // until the writes on slow connections have ended
	})
	return m
}

func (c *cluster) start(m *member, options ...concord.Option) {
	env := &testhooks.Environment{
		Files: &m.disk,
		Now:   func() int64 { return int64(time.Since(c.began)) },
		Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			conn, err := c.network.Dial(ctx, m.addr, addr)
			if err != nil {
				return nil, err
			}
			to, _ := c.members.Load(addr)
			return slowConn{conn, to.(*member)}, nil
		},
	}
	log := slog.New(slog.NewTextHandler(c.t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})).With("member", m.name)
	options = slices.Concat(c.options, options, []concord.Option{
		concord.Logger(log), concord.Name(m.name), concord.Peers(m.addr, m.peers), concord.PeerListener(c.network.Listen(m.addr)),
	})
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	node, err := concord.Open(testhooks.NewContext(ctx, env), m.name, options...)
	if err != nil {
		panic(err) // start also runs outside of the goroutine of the test
	}
	m.Node, m.env = node, env
}

func (c *cluster) kill(m *member) {
	if m.env == nil {
		return
	}
	if err := m.env.Member.Kill(); err != nil && !errors.Is(err, concord.ErrRemoved) {
		c.t.Errorf("stop %s: %v", m.name, err)
	}
	m.env = nil
}

func (c *cluster) waitFor(what string, limit time.Duration, try func(context.Context) error) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), limit)
	defer cancel()
	for err := try(ctx); err != nil; err = try(ctx) {
		if ctx.Err() != nil {
			c.t.Fatalf("waited %v for %s: %v", limit, what, err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func (c *cluster) moveLeader(to *member) {
	c.t.Helper()
	c.waitFor("the leadership of "+to.name, time.Minute, func(ctx context.Context) error {
		if err := to.Ready(ctx); err != nil {
			return err
		}
		return to.Admin().MoveLeader(ctx, to.Status().Member)
	})
}

// fill writes values of the given total size.
func (c *cluster) fill(m *member, bytes, valueSize int) {
	c.t.Helper()
	value := string(make([]byte, valueSize))
	for i := range bytes / valueSize {
		if _, err := m.Put(c.t.Context(), fmt.Sprint("data/", i), value); err != nil {
			c.t.Fatal(err)
		}
	}
}

// waitCaughtUp waits until m is at most 20 entries behind the leader.
func (c *cluster) waitCaughtUp(m, leader *member, limit time.Duration) {
	c.t.Helper()
	c.waitFor(m.name+" to catch up", limit, func(context.Context) error {
		const maxLag kv.Index = 20
		applied, want := m.Status().Applied, leader.Status().Applied
		if applied == 0 || applied+maxLag < want {
			return fmt.Errorf("it has applied %d of %d entries, and received %d bytes", applied, want, m.received.Load())
		}
		return nil
	})
}

func (c *cluster) checkReceived(m *member, limit int64) {
	c.t.Helper()
	if received := m.received.Load(); received > limit {
		c.t.Errorf("%s has received %d bytes, want at most %d", m.name, received, limit)
	}
}

// checkReceiving returns an error until m has received more than small messages.
func (m *member) checkReceiving() error {
	if m.received.Load() < 100<<10 {
		return errors.New("no snapshot arrives")
	}
	return nil
}
