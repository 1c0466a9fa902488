package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/poll"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// largeResultMember needs 16 MiB for the key "large", and builds that result until finish is
// closed, or else for the duration work.
type largeResultMember struct {
	*concord.Node
	building atomic.Int64
	finish   chan struct{}
	work     time.Duration
	growth   int64 // in bytes, with each attempt of a read
	grown    atomic.Int64
}

func (m *largeResultMember) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if string(r.Key) != "large" {
		return m.Node.Range(ctx, r)
	}
	if err := r.Reserve(16<<20 + m.grown.Add(m.growth)); err != nil {
		return kv.RangeResult{}, err
	}
	m.building.Add(1)
	if m.finish != nil {
		<-m.finish
	}
	time.Sleep(m.work)
	if m.building.Add(-1) >= int64(turnsForLargeResults()) {
		return kv.RangeResult{}, errors.New("too many results were built at once")
	}
	return kv.RangeResult{}, nil
}

func turnsForLargeResults() int { return max(1, runtime.GOMAXPROCS(0)/2) }

func TestLargeResultsLeaveHalfOfTheCores(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := &largeResultMember{Node: concordtest.Start(t, 1).Node(0), finish: make(chan struct{})}
		p := newStoreServer(t, m, m.Node, Config{})
		defer func() { must(t, p.end()) }()
		read := func(key string) {
			if _, err := pb.NewKVClient(p.conn).Range(t.Context(), &pb.RangeRequest{Key: []byte(key)}); err != nil {
				t.Errorf("%s: %v", key, err)
			}
		}
		read("small") // connects
		turns := turnsForLargeResults()
		var readers sync.WaitGroup
		for range turns + 2 {
			readers.Go(func() { read("large") })
		}
		synctest.Wait()
		read("small")
		if got := m.building.Load(); got != int64(turns) {
			t.Errorf("%d large results are built at once, want %d", got, turns)
		}
		close(m.finish)
		readers.Wait()
	})
}

func readLargeKey(ctx context.Context, p *memberServer) error {
	_, err := pb.NewKVClient(p.conn).Range(ctx, &pb.RangeRequest{Key: []byte("large")})
	return err
}

// suspendableConn stops reading once isSuspended is set, until its context ends.
type suspendableConn struct {
	net.Conn
	ctx         context.Context
	isSuspended *atomic.Bool
}

func (c suspendableConn) Read(p []byte) (int, error) {
	if c.isSuspended.Load() {
		<-c.ctx.Done()
	}
	return c.Conn.Read(p)
}

// The reads of a suspended client keep all turns while they wait for the memory of its results.
func TestLargeReadIsServedBesideASuspendedClient(t *testing.T) {
	t.Parallel()
	const mib = 5
	node := concordtest.Start(t, 1).Node(0)
	for i := range mib {
		_, err := node.Put(t.Context(), fmt.Sprint("a", i), strings.Repeat("x", 1<<20))
		must(t, err)
	}
	s, bystander := serveWithResults(t, node, node, 32<<20)
	isSuspended := new(atomic.Bool)
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		return suspendableConn{conn, t.Context(), isSuspended}, err
	}
	load, err := grpc.NewClient(s.Addrs()[0].String(), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(dial))
	must(t, err)
	t.Cleanup(func() { _ = load.Close() })
	_, err = pb.NewKVClient(load).Range(t.Context(), &pb.RangeRequest{Key: []byte("connects")})
	must(t, err)
	isSuspended.Store(true)

	list := func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("b")}, grpc.MaxCallRecvMsgSize(2*mib<<20))
		return err
	}
	for range 10 + turnsForLargeResults() {
		go func() { _ = list(t.Context(), load) }()
	}
	poll.Until(t, "all turns wait for memory", func() bool { return s.limits.Results.Waiting() == int64(turnsForLargeResults()) })
	// Without a waiting bystander, the server keeps the suspended connection for a minute.
	ctx, cancel := context.WithTimeout(t.Context(), 40*time.Second)
	defer cancel()
	must(t, list(ctx, bystander))
}

func TestLargeReadsKeepTheirThroughputUnderOverload(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		const work, duration = 100 * time.Millisecond, 30 * time.Second
		limit := int64(turnsForLargeResults()) << 30
		m := &largeResultMember{Node: concordtest.Start(t, 1, concord.MemoryLimit(limit)).Node(0), work: work}
		p := newStoreServer(t, m, m.Node, Config{})
		defer func() { must(t, p.end()) }()
		results := p.limits.Results
		unread := results.TryReserve(nil, results.Size())
		time.AfterFunc(time.Second, func() { results.Release(unread) }) // the shortage must leave no trace
		capacity := turnsForLargeResults() * int(duration/work)
		var inTime atomic.Int64
		var readers sync.WaitGroup
		for range 2 * capacity {
			readers.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				defer cancel()
				if readLargeKey(ctx, p) == nil {
					inTime.Add(1)
				}
			})
			time.Sleep(duration / time.Duration(2*capacity+1))
		}
		readers.Wait()
		if got := int(inTime.Load()); got < capacity*9/10 {
			t.Errorf("%d reads have ended in time, want about %d", got, capacity)
		}
	})
}

func TestBurstOfLargeReadsFinishesWhileTheRangeGrows(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		limit := int64(turnsForLargeResults()) << 30
		m := &largeResultMember{Node: concordtest.Start(t, 1, concord.MemoryLimit(limit)).Node(0), work: 30 * time.Millisecond}
		m.growth = (32 << 10) / int64(turnsForLargeResults())
		p := newStoreServer(t, m, m.Node, Config{})
		defer func() { must(t, p.end()) }()
		reads := 100 * turnsForLargeResults()
		var readers sync.WaitGroup
		for range reads {
			readers.Go(func() {
				if err := readLargeKey(t.Context(), p); err != nil {
					t.Error(err)
				}
			})
		}
		readers.Wait()
		if attempts := m.grown.Load() / m.growth; attempts > 2*int64(reads) {
			t.Errorf("%d reads have needed %d attempts, want at most two each", reads, attempts)
		}
	})
}

func TestLargeReadIsNotRefusedWhileTheTurnsWaitForMemory(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := &largeResultMember{Node: concordtest.Start(t, 1, concord.MemoryLimit(1<<30)).Node(0)}
		p := newStoreServer(t, m, m.Node, Config{})
		defer func() { must(t, p.end()) }()
		results := p.limits.Results
		unread := results.TryReserve(nil, results.Size())
		var readers sync.WaitGroup
		defer readers.Wait()
		for range turnsForLargeResults() + 1 {
			readers.Go(func() { _ = readLargeKey(t.Context(), p) })
		}
		time.Sleep(10 * time.Second)
		time.AfterFunc(time.Second, func() { results.Release(unread) })
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if err := readLargeKey(ctx, p); err != nil {
			t.Error(err)
		}
	})
}
