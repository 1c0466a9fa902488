//go:build unix

package replica

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/storage/raftlog"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/test/harness/fakereplica"
)

// noopMachine ignores all commands.
type noopMachine struct{ fakereplica.Machine }

func (m *noopMachine) Apply(_ Position, _ [][]byte, results []any) { clear(results) }

// benchmarkPropose proposes b.N commands. The callers are distributed evenly over the
// nodes.
func benchmarkPropose(b *testing.B, nodes []*testNode, callers, size int) {
	cmd := make([]byte, size)
	var next atomic.Int64
	var wg sync.WaitGroup
	b.ReportAllocs()
	b.ResetTimer()
	began, cpu := time.Now(), cpuTime()
	for i := range callers {
		wg.Go(func() {
			n := nodes[i%len(nodes)]
			for next.Add(1) <= int64(b.N) {
				if _, err := n.Propose(context.Background(), cmd); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	b.ReportMetric(float64(b.N)/time.Since(began).Seconds(), "proposals/s")
	b.ReportMetric(float64(cpuTime()-cpu)/float64(b.N), "cpu-ns/op")
}

// cpuTime returns the processor time of this process. On a shared computer it varies
// less than the elapsed time.
func cpuTime() time.Duration {
	var u unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &u); err != nil {
		panic(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// startBenchCluster starts n members. If real is true, they use the real log and TCP;
// otherwise everything is in memory.
func startBenchCluster(b *testing.B, n int, real bool) *testCluster {
	c := newTestCluster(b, Options{SnapshotBytes: 1 << 50})
	var voters []uint64
	for i := range n {
		voters = append(voters, uint64(i+1))
	}
	var nodes []*tcpNode
	for _, id := range voters {
		node := c.add(id)
		node.machine, node.log = &noopMachine{}, &fakereplica.RecentLog{}
		if real {
			log, err := wal.Open(vfs.OS(), b.TempDir(), wal.Options{})
			if err != nil {
				b.Fatal(err)
			}
			b.Cleanup(func() { _ = log.Close() })
			node.log = log
			if n > 1 {
				nodes = append(nodes, newTCPNode(b, node))
			}
		}
		writeBootstrapState(b, node.log, node.snaps, voters)
	}
	for _, id := range voters {
		c.nodes[id].start(b)
	}
	for _, node := range nodes {
		node.connect(b, nodes)
	}
	return c
}

// tcpNode connects a testNode to others over TCP. It implements transport.Handler.
type tcpNode struct {
	*testNode
	tcp  *transport.Transport
	addr string
}

func newTCPNode(b *testing.B, n *testNode) *tcpNode {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	node := &tcpNode{testNode: n, addr: listener.Addr().String()}
	node.tcp = transport.New(transport.Config{
		ID: n.id, Cluster: 7, Listener: listener, Handler: node,
		Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "tcp", addr)
		},
	})
	n.transport = node.tcp
	return node
}

func (n *tcpNode) connect(b *testing.B, all []*tcpNode) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- n.tcp.Run(ctx) }()
	b.Cleanup(func() { cancel(); <-done })
	for _, other := range all {
		if other != n {
			n.tcp.SetPeer(other.id, other.addr)
		}
	}
}

// ReceiveCall implements transport.Handler. The other methods are those of Replica.
func (n *tcpNode) ReceiveCall(string, []byte) ([]byte, error) { return nil, errors.New("no calls") }

func BenchmarkPropose(b *testing.B) {
	for _, real := range []bool{false, true} {
		for _, n := range []int{1, 3} {
			for _, callers := range []int{1, 128, 1024, 8192} {
				name := fmt.Sprintf("%d/memory/callers=%d", n, callers)
				if real {
					name = fmt.Sprintf("%d/disk+tcp/callers=%d", n, callers)
				}
				b.Run(name, func(b *testing.B) {
					c := startBenchCluster(b, n, real)
					defer c.stop()
					benchmarkPropose(b, []*testNode{c.leader()}, callers, 256)
				})
			}
		}
	}
}

// BenchmarkLogAlone appends entries of 300 bytes, one at a time. It is the upper limit
// for a single caller on a single member.
func BenchmarkLogAlone(b *testing.B) {
	log, err := wal.Open(vfs.OS(), b.TempDir(), wal.Options{})
	if err != nil {
		b.Fatal(err)
	}
	defer log.Close()
	data, next := make([]byte, 300), uint64(1)
	for b.Loop() {
		if err := log.Append(raftlog.Batch{Entries: []raftlog.Entry{{Index: next, Term: 1, Data: data}}}); err != nil {
			b.Fatal(err)
		}
		next++
	}
}

// BenchmarkForward distributes the callers over three members.
func BenchmarkForward(b *testing.B) {
	c := startBenchCluster(b, 3, true)
	defer c.stop()
	c.leader()
	benchmarkPropose(b, []*testNode{c.nodes[1], c.nodes[2], c.nodes[3]}, 1024, 256)
}

func BenchmarkLeaderRead(b *testing.B) {
	c := startBenchCluster(b, 1, false)
	defer c.stop()
	n := c.leader()
	for b.Loop() {
		n.LeaderRead()
	}
}
