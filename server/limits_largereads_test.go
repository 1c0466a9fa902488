package server

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// largeResultMember needs 5 MiB for the key "large", and builds that result until finish is closed.
type largeResultMember struct {
	*concord.Node
	building atomic.Int64
	finish   chan struct{}
}

func (m *largeResultMember) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if string(r.Key) != "large" {
		return m.Node.Range(ctx, r)
	}
	if err := r.Reserve(5 << 20); err != nil {
		return kv.RangeResult{}, err
	}
	m.building.Add(1)
	<-m.finish
	return kv.RangeResult{}, nil
}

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
		turns := max(1, runtime.GOMAXPROCS(0)/2)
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
