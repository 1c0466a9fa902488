package etcdapi_test

import (
	"fmt"
	"runtime"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/kv"
)

// TestIdleWatchIsSmall limits the objects per idle watch, because the garbage
// collector scans all of them.
func TestIdleWatchIsSmall(t *testing.T) {
	const watches, together = 5000, 100
	for _, c := range []struct {
		name string
		end  func(key []byte) []byte
		want float64
	}{
		{"key", func([]byte) []byte { return nil }, 3}, // the watch in this package, the one in the store, and the key
		{"range", kv.Prefix, 5},                        // also a node in the tree of ranges, and a copy
	} {
		t.Run(c.name, func(t *testing.T) {
			node, err := concord.Open(t.Context(), t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			defer node.Close()
			w := watch(t, serve(t, node, leaderID, options{}))
			w.created(&pb.WatchCreateRequest{Key: []byte("k")})
			before := heap()
			for i := 0; i < watches; i += together {
				var put kv.Txn // a watch must release what it needs for events
				for j := range together {
					key := fmt.Appendf(nil, "some/key/%06d", i+j)
					w.created(&pb.WatchCreateRequest{Key: key, RangeEnd: c.end(key)})
					put.Success = append(put.Success, kv.Op{Kind: kv.OpPut, Key: key})
				}
				if _, err := node.Txn(t.Context(), put); err != nil {
					t.Fatal(err)
				}
				for range together {
					w.recv()
				}
			}
			if got := (heap() - before) / watches; got > c.want+0.5 {
				t.Errorf("an idle watch is %.2f objects, want %.0f", got, c.want)
			}
		})
	}
}

// heap returns the number of objects on the heap after a garbage collection.
func heap() float64 {
	for range 3 {
		runtime.GC()
	}
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapObjects)
}
