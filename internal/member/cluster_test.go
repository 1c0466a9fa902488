package member

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"
)

// testCluster is a cluster with static membership. Its members run in the process of the test and
// can be closed and opened again.
type testCluster struct {
	t     *testing.T
	net   testNetwork
	opts  []Option
	peers map[string]string
	dirs  []string
	nodes []*Node
}

// newTestCluster returns a cluster for a test in virtual time. Its data directories are real, so
// that the test can damage them.
func newTestCluster(t *testing.T, size int, opts ...Option) *testCluster {
	t.Helper()
	return newTestClusterOn(t, newVirtualNetwork(0), size, opts...)
}

func newTestClusterOn(t *testing.T, network testNetwork, size int, opts ...Option) *testCluster {
	t.Helper()
	c := &testCluster{t: t, net: network, opts: opts, peers: map[string]string{}, nodes: make([]*Node, size)}
	for i := range size {
		c.peers[c.name(i)] = network.newAddr()
		c.dirs = append(c.dirs, filepath.Join(t.TempDir(), "data"))
	}
	t.Cleanup(func() {
		for i := range c.nodes {
			c.close(i)
		}
	})
	return c
}

func (c *testCluster) name(i int) string { return fmt.Sprintf("n%d", i+1) }

func (c *testCluster) options(i int, more ...Option) []Option {
	name := c.name(i)
	opts := []Option{
		Name(name), Peers(c.peers[name], c.peers), withSmallLogFiles,
		Logger(slog.New(slog.NewTextHandler(testWriter{c.t}, nil)).With("member", name)),
	}
	return slices.Concat(opts, c.opts, more, []Option{c.net.attach})
}

// openAll opens all members at the same time and waits until they are ready.
func (c *testCluster) openAll() {
	c.t.Helper()
	var group sync.WaitGroup
	for i := range c.nodes {
		group.Go(func() { c.start(i) })
	}
	group.Wait()
	for i := range c.nodes {
		c.waitReady(i)
	}
}

// open opens a member and waits until it is ready.
func (c *testCluster) open(i int, more ...Option) {
	c.t.Helper()
	c.start(i, more...)
	c.waitReady(i)
}

func (c *testCluster) start(i int, more ...Option) {
	ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Minute)
	defer cancel()
	n, err := openWith(ctx, c.dirs[i], c.options(i, more...)...)
	if err != nil {
		c.t.Error(err)
		return
	}
	c.nodes[i] = n
}

func (c *testCluster) waitReady(i int) {
	c.t.Helper()
	if c.nodes[i] == nil {
		c.t.FailNow()
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Minute)
	defer cancel()
	if err := c.nodes[i].Ready(ctx); err != nil {
		c.t.Fatalf("member %s: %v", c.name(i), err)
	}
}

func (c *testCluster) close(i int) {
	if c.nodes[i] == nil {
		return
	}
	if err := c.nodes[i].Close(); err != nil {
		c.t.Errorf("close %s: %v", c.name(i), err)
	}
	c.nodes[i] = nil
}

// kill ends a member as a crash does.
func (c *testCluster) kill(i int) {
	c.t.Helper()
	checkErr(c.t, "kill", hooks{c.nodes[i]}.Kill(), nil)
	c.nodes[i] = nil
}

// lead makes a member the leader.
func (c *testCluster) lead(i int) {
	c.t.Helper()
	c.waitFor(func() error { return c.nodes[i].MoveLeader(c.t.Context(), c.nodes[i].id) })
}

// damageLog changes one bit in the first entries of the log of a closed member.
func (c *testCluster) damageLog(i int) {
	c.t.Helper()
	files, err := filepath.Glob(filepath.Join(c.dirs[i], "wal", "*.wal"))
	if err != nil || len(files) == 0 {
		c.t.Fatalf("log files %q: %v", files, err)
	}
	f, err := os.OpenFile(files[0], os.O_RDWR, 0)
	if err != nil {
		c.t.Fatal(err)
	}
	defer f.Close()
	var b [1]byte
	const at = 600 // after the sector of the header
	if _, err := f.ReadAt(b[:], at); err != nil {
		c.t.Fatal(err)
	}
	b[0] ^= 1
	if _, err := f.WriteAt(b[:], at); err != nil {
		c.t.Fatal(err)
	}
}

// waitFor repeats check until it returns nil. The pauses grow during a long wait, because some
// checks call all members.
func (c *testCluster) waitFor(check func() error) {
	c.t.Helper()
	start := time.Now()
	for {
		err := check()
		if err == nil {
			return
		}
		waited := time.Since(start)
		if waited > 30*time.Second {
			c.t.Fatal(err)
		}
		time.Sleep(max(10*time.Millisecond, waited/20))
	}
}
