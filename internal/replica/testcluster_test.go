package replica

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/test/harness/fakereplica"
)

// virtualTime runs a test in parallel with others, and with virtual time.
func virtualTime(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, f)
}

// network connects replicas in memory. Messages on a channel stay in order.
type network struct {
	mu           sync.Mutex
	running      map[uint64]*testNode
	disconnected map[[2]uint64]bool
	delay        atomic.Int64 // of each message, in nanoseconds
}

// testNode is a member of a testCluster. Its log and snapshots remain when its replica
// stops.
type testNode struct {
	id        uint64
	net       *network
	log       Log
	snaps     *fakereplica.Snapshots
	machine   Machine
	options   Options
	now       func() int64
	transport Transport // nil: the network
	logger    *slog.Logger
	diskSpace func() (size, free int64)

	*Replica
	cancel context.CancelFunc
	ended  chan error // result of Run
	done   chan struct{}
	queues [2]chan delivery // received messages, by channel
	queued sync.WaitGroup   // goroutines that read queues
}

type delivery struct {
	from    uint64
	payload []byte
	at      time.Time
}

// target returns the member to, or nil if a message from the member from cannot reach
// it.
func (n *network) target(from, to uint64) *testNode {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.targetLocked(from, to)
}

func (n *network) targetLocked(from, to uint64) *testNode {
	if n.disconnected[[2]uint64{from, to}] {
		return nil
	}
	return n.running[to]
}

// receiver returns the replica and the queues of the target, or nil. It reads them while the member
// runs, because a restart replaces them.
func (n *network) receiver(from, to uint64) (r *Replica, queues [2]chan delivery) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if p := n.targetLocked(from, to); p != nil {
		return p.Replica, p.queues
	}
	return nil, queues
}

// setConnected connects or disconnects two members. Their replicas are not informed.
func (n *network) setConnected(a, b uint64, connected bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.disconnected[[2]uint64{a, b}], n.disconnected[[2]uint64{b, a}] = !connected, !connected
}

// each calls f for all running members except one.
func (n *network) each(except uint64, f func(*testNode)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for id, p := range n.running {
		if id != except {
			f(p)
		}
	}
}

func (n *testNode) Send(to uint64, ch Channel, payload []byte) bool {
	p, queues := n.net.receiver(n.id, to)
	if p == nil {
		return false
	}
	queue := queues[0]
	if ch == transport.Append {
		queue = queues[1]
	}
	select {
	case queue <- delivery{n.id, payload, time.Now().Add(time.Duration(n.net.delay.Load()))}:
		return true
	default:
		return false
	}
}

func (n *testNode) SendStream(_ context.Context, to uint64, header []byte, write func(io.Writer) error) error {
	p, _ := n.net.receiver(n.id, to)
	if p == nil {
		return errors.New("no connection")
	}
	var b bytes.Buffer
	if err := write(&b); err != nil {
		return err
	}
	return p.ReceiveStream(n.id, header, &b)
}

// start starts the replica, and reports the connection to all running members.
func (n *testNode) start(t testing.TB) {
	t.Helper()
	var tr Transport = n
	if n.transport != nil {
		tr = n.transport
	}
	r, err := New(Config{
		ID: n.id, Cluster: 7, Machine: n.machine, Log: n.log, Snapshots: n.snaps, Transport: tr,
		Options: n.options, Now: n.now, Logger: n.logger, DiskSpace: n.diskSpace,
	})
	if err != nil {
		t.Fatalf("start member %d: %v", n.id, err)
	}
	n.Replica, n.ended, n.done = r, make(chan error, 1), make(chan struct{})
	n.queues = [2]chan delivery{make(chan delivery, 4096), make(chan delivery, 4096)}
	ctx, cancel := context.WithCancel(context.Background())
	n.cancel = cancel
	for _, queue := range n.queues {
		n.queued.Go(func() {
			for {
				select {
				case <-n.done:
					return
				case d := <-queue:
					time.Sleep(time.Until(d.at))
					r.Receive(d.from, transport.Control, d.payload)
				}
			}
		})
	}
	go func() { n.ended <- r.Run(ctx) }()
	n.net.mu.Lock()
	n.net.running[n.id] = n
	n.net.mu.Unlock()
	n.net.each(n.id, func(p *testNode) { p.PeerUp(n.id); r.PeerUp(p.id) })
}

// stop stops the replica like a killed process: it sends nothing more, and its
// connections are closed. It returns the result of Run.
func (n *testNode) stop() error {
	n.net.mu.Lock()
	delete(n.net.running, n.id)
	n.net.mu.Unlock()
	n.cancel()
	close(n.done)
	err := <-n.ended
	n.queued.Wait()
	n.net.each(n.id, func(p *testNode) { p.PeerDown(n.id) })
	return err
}

// restart starts the stopped member with an empty machine, which is restored from its
// disk.
func (n *testNode) restart(t testing.TB) {
	t.Helper()
	n.machine = fakereplica.NewMachine()
	n.start(t)
}

func (n *testNode) executions(cmd string) int {
	return n.machine.(*fakereplica.Machine).Executions(cmd)
}

// setDiskDelay makes each write of the log take d.
func (n *testNode) setDiskDelay(d time.Duration) {
	n.log.(*fakereplica.Log).SetBeforeAppend(func() error { <-time.After(d); return nil })
}

// testCluster is a cluster in one process.
type testCluster struct {
	t       testing.TB
	net     *network
	nodes   map[uint64]*testNode
	options Options
	now     func() int64
	loads   int // number of calls of startLoad
}

// newTestCluster returns a cluster without members.
func newTestCluster(t testing.TB, options Options) *testCluster {
	began := time.Now()
	return &testCluster{
		t: t, net: &network{running: map[uint64]*testNode{}, disconnected: map[[2]uint64]bool{}}, nodes: map[uint64]*testNode{},
		options: options, now: func() int64 { return int64(time.Since(began)) },
	}
}

// startCluster starts a cluster of n voters with the IDs 1 to n.
func startCluster(t testing.TB, n int, options Options) *testCluster {
	t.Helper()
	c := newTestCluster(t, options)
	var voters []uint64
	for i := range n {
		voters = append(voters, uint64(i+1))
	}
	for _, id := range voters {
		node := c.add(id)
		writeBootstrapState(t, node.log, node.snaps, voters)
	}
	for _, id := range voters {
		c.nodes[id].start(t)
	}
	return c
}

// add adds a member without state. It is not started.
func (c *testCluster) add(id uint64) *testNode {
	n := &testNode{
		id: id, net: c.net, options: c.options, now: c.now,
		log: fakereplica.NewLog(), snaps: fakereplica.NewSnapshots(), machine: fakereplica.NewMachine(),
	}
	c.nodes[id] = n
	return n
}

// after returns the member with the next ID, in a cluster of three.
func (c *testCluster) after(n *testNode) *testNode { return c.nodes[n.id%3+1] }

// setIsolated disconnects n from all members, or connects it again.
func (c *testCluster) setIsolated(n *testNode, isolated bool) {
	for id := range c.nodes {
		if id != n.id {
			c.net.setConnected(n.id, id, !isolated)
		}
	}
}

// stop stops all running members.
func (c *testCluster) stop() {
	c.t.Helper()
	for _, n := range c.nodes {
		if c.net.target(0, n.id) == n {
			if err := n.stop(); err != nil {
				c.t.Errorf("stop member %d: %v", n.id, err)
			}
		}
	}
}

// leader waits until a majority of the running members follows a running leader.
func (c *testCluster) leader() *testNode {
	c.t.Helper()
	var leader *testNode
	c.waitFor("a leader", func() bool {
		followers, leaders, running := map[uint64]int{}, []*testNode{}, 0
		c.net.each(0, func(n *testNode) {
			running++
			s := n.Status()
			followers[s.Leader]++
			if s.Role == Leader {
				leaders = append(leaders, n)
			}
		})
		i := slices.IndexFunc(leaders, func(n *testNode) bool { return followers[n.id] > running/2 })
		if i >= 0 {
			leader = leaders[i]
		}
		return i >= 0
	})
	return leader
}

// waitFor waits until condition returns true.
func (c *testCluster) waitFor(what string, condition func() bool) {
	c.t.Helper()
	deadline := time.Now().Add(2 * time.Minute)
	for !condition() {
		if time.Now().After(deadline) {
			c.t.Fatalf("timeout: waited 2m for %s", what)
		}
		time.Sleep(time.Millisecond)
	}
}

// propose proposes cmd on n and checks the result.
func (c *testCluster) propose(n *testNode, cmd string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	result, err := n.Propose(ctx, []byte(cmd))
	if err != nil {
		c.t.Fatalf("propose %q on member %d: %v", cmd, n.id, err)
	}
	if result != cmd {
		c.t.Fatalf("propose %q on member %d: result is %v", cmd, n.id, result)
	}
}

// readIndex calls ReadIndex with a timeout.
func (c *testCluster) readIndex(n *testNode) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	if err := n.ReadIndex(ctx); err != nil {
		c.t.Fatalf("read on member %d: %v", n.id, err)
	}
}

// checkCommands waits until all running members have the same state. It checks that no
// command was executed twice, and that all acknowledged commands were executed.
func (c *testCluster) checkCommands(acknowledged []string) {
	c.t.Helper()
	c.leader()
	var machines []*fakereplica.Machine
	for id := range c.nodes {
		if n := c.net.target(0, id); n != nil {
			c.readIndex(n)
			machines = append(machines, n.machine.(*fakereplica.Machine))
		}
	}
	c.waitFor("equal states", func() bool {
		index, hash := machines[0].Hash()
		return !slices.ContainsFunc(machines, func(m *fakereplica.Machine) bool { i, h := m.Hash(); return i != index || h != hash })
	})
	for _, m := range machines {
		m.Mu.Lock()
		for cmd, n := range m.State.Executions {
			if n != 1 {
				c.t.Errorf("%q was executed %d times, want 1", cmd, n)
			}
		}
		m.Mu.Unlock()
		lost := slices.DeleteFunc(slices.Clone(acknowledged), func(cmd string) bool { return m.Executions(cmd) == 1 })
		if len(lost) > 0 {
			c.t.Errorf("%d acknowledged commands were not executed, for example %q", len(lost), lost[0])
		}
	}
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// writeBootstrapState writes the state of an initial member.
func writeBootstrapState(t testing.TB, log Log, snaps SnapshotStore, voters []uint64) {
	t.Helper()
	meta, err := BootstrapSnapshot(7, voters)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := snaps.Create(meta, fakereplica.WriteInitialState); err != nil {
		t.Fatal(err)
	}
	if err := log.Append(BootstrapBatch()); err != nil {
		t.Fatal(err)
	}
}
