package catchup

import (
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

// observeLog restarts m with a hook for the operations on its Raft log.
func (c *cluster) observeLog(m *member, hook func(vfs.Op)) {
	c.kill(m)
	m.disk.Hook = func(op vfs.Op) error {
		if strings.Contains(op.Name, "wal/") {
			hook(op)
		}
		return nil
	}
	c.start(m)
	c.waitFor(m.name, time.Minute, m.Ready)
}

// prepareHang restarts m, and returns functions that start and end a hang of its syncs.
func (c *cluster) prepareHang(m *member) (start, end func()) {
	var hangs atomic.Bool
	ended := make(chan struct{})
	c.observeLog(m, func(op vfs.Op) {
		if op.Kind == vfs.OpSync && hangs.Load() {
			<-ended
		}
	})
	return func() { hangs.Store(true) }, sync.OnceFunc(func() { close(ended) })
}

func (c *cluster) read(m *member, count int) {
	c.t.Helper()
	for range count {
		if _, err := m.Get(c.t.Context(), "data/0", kv.Strong); err != nil {
			c.t.Fatal(err)
		}
		time.Sleep(3 * time.Millisecond)
	}
}

// The disk of the leader hangs, so it hands over. It then never answers the first append of its
// successor, which must not load the entries for that append at each read.
func TestReadsBesideMemberThatStoresNothing(t *testing.T) {
	withCluster(t, 3, nil, func(t *testing.T, c *cluster, members []*member) {
		hang, release := c.prepareHang(members[0])
		defer release()
		var loaded atomic.Int64
		for _, m := range members[1:] {
			c.observeLog(m, func(op vfs.Op) {
				if op.Kind == vfs.OpRead {
					loaded.Add(op.Len)
				}
			})
		}
		c.moveLeader(members[0])
		time.Sleep(5 * time.Second)
		hang()
		c.fill(members[1], 1, 1)
		time.Sleep(10 * time.Second)
		leader := members[1]
		if s := leader.Status(); s.Leader != s.Member {
			leader = members[2]
		}
		c.fill(leader, 1<<20, 4<<10)
		time.Sleep(5 * time.Second) // the leader empties its cache
		loaded.Store(0)
		c.read(leader, 100)
		if bytes := loaded.Load(); bytes > 512<<10 { // the log reads ahead, once per heartbeat interval
			t.Errorf("100 reads have loaded %d bytes of the log, want at most 512 KiB", bytes)
		}
		release()
		c.waitCaughtUp(members[0], leader, 5*time.Second)
	})
}

func liveHeap() int64 {
	runtime.GC()
	runtime.GC() // empties the pools
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// Each read on the leader sends an empty append to the follower, whose answer waits for its disk.
func TestMemoryOfFollowerWithHungDisk(t *testing.T) {
	withCluster(t, 3, nil, func(t *testing.T, c *cluster, members []*member) {
		const reads = 4000
		hang, release := c.prepareHang(members[2])
		defer release()
		c.moveLeader(members[0])
		hang()
		c.fill(members[0], 300, 1)
		time.Sleep(5 * time.Second)
		before := liveHeap()
		c.read(members[0], reads)
		if kept := (liveHeap() - before) / reads; kept > 150 {
			t.Errorf("each read keeps %d bytes, want at most 150", kept)
		}
	})
}
