//go:build !race

package server_test

import (
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// These tests write too much for the race detector.

func TestNumberOfDiskBytes(t *testing.T) {
	need.Long(t)
	virtual.Run(t, func(t *testing.T) {
		disk := new(vfs.Mem)
		m := serveOnDisk(t, disk)
		calls := pb.NewKVClient(dial(t, m.addr, insecure.NewCredentials()))
		value := make([]byte, 1<<20)
		var memory, used int64
		for i := range 320 {
			r := must(calls.Put(t.Context(), &pb.PutRequest{Key: fmt.Append(nil, i%4), Value: value}))(t)
			m.must(calls.Compact(t.Context(), &pb.CompactionRequest{Revision: r.Header.Revision}))
			memory = max(memory, m.node.Status().MemoryBytes)
			used = max(used, disk.Used())
			time.Sleep(100 * time.Millisecond)
		}
		if most := 3*memory + 256<<20; used > most || most >= 320<<20 {
			t.Errorf("%d MiB on disk and %d MiB in memory, want at most %d MiB, and less than was written", used>>20, memory>>20, most>>20)
		}
	})
}

// recordedAfter runs write while the history cannot use its disk, and returns how many of the
// revisions it records afterwards. It needs real time, because the blocked writer holds a mutex.
func recordedAfter(t *testing.T, write func(defaultMember)) int64 {
	disk := newStoppingDisk(t, vfs.OpWrite, "history")
	m := serveOnDisk(t, &disk.Mem, concord.EnableHistory())
	state := func() wire.HistoryStatus {
		return resultOf[wire.HistoryStatus](m.browser, "GET /v1/cluster/history", "")
	}
	poll.Until(t, "the history is on", func() bool { return state().Enabled })
	disk.stop()
	m.fill("first", 0, 0, "")
	poll.Until(t, "the history waits for the disk", func() bool { return disk.blocked.Load() > 0 })
	before := m.node.Status().Revision
	write(m)
	written := int64(m.node.Status().Revision - before)
	disk.resume()
	poll.Until(t, "the history has caught up with a gap", func() bool {
		s := state()
		return s.Journal.Waiting == 0 && s.Journal.Missing > 0
	})
	for _, gap := range state().Gaps {
		if gap.Series != "admin" { // the records of the compactions
			written -= int64(gap.To - gap.From + 1)
		}
	}
	return written
}

func TestNumberOfWaitingAuthorBytes(t *testing.T) {
	need.Long(t)
	got := recordedAfter(t, func(m defaultMember) {
		ctx := kv.WithAuthor(t.Context(), kv.Author{Message: letters(1000)}) // about 1 KiB with the time
		for range 13 << 10 {
			m.must(m.node.Put(ctx, "k", ""))
		}
	})
	if got < 12<<10-512 || got > 12<<10+512 {
		t.Errorf("%d authors of 1 KiB were recorded, want about 12 MiB", got)
	}
}

func TestNumberOfWaitingValueBytes(t *testing.T) {
	need.Long(t)
	got := recordedAfter(t, func(m defaultMember) {
		value := string(make([]byte, 1<<20))
		for range 264 {
			put := must(m.node.Put(t.Context(), "k", value))(t)
			m.must(m.node.Compact(t.Context(), put.Revision))
		}
	})
	if got < 250 || got > 256 {
		t.Errorf("%d compacted values of 1 MiB were recorded, want about 256", got)
	}
}
