package server

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// largeResultMember needs 16 MiB for the key "large", and builds that result until finish is closed,
// or else for the duration work.
type largeResultMember struct {
	*concord.Node
	building atomic.Int64
	finish   chan struct{}
	work     time.Duration
}

func (m *largeResultMember) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if string(r.Key) != "large" {
		return m.Node.Range(ctx, r)
	}
	if err := r.Reserve(16 << 20); err != nil {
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

// The server closes the connection of a slow reader only if it sees that others wait for memory.
func TestLargeReadsWaitForMemoryWithoutATurn(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := &largeResultMember{Node: concordtest.Start(t, 1, concord.MemoryLimit(1<<30)).Node(0)}
		p := newStoreServer(t, m, m.Node, Config{})
		defer func() { must(t, p.end()) }()
		results := p.limits.Results
		unread := results.TryReserve(nil, results.Size())
		reads := runtime.GOMAXPROCS(0) + 2
		var readers sync.WaitGroup
		for range reads {
			readers.Go(func() {
				if err := readLargeKey(t.Context(), p); err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(time.Second)
		if got := results.Waiting(); got != int64(reads) {
			t.Errorf("%d reads wait for memory, want all %d", got, reads)
		}
		results.Release(unread)
		readers.Wait()
	})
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
