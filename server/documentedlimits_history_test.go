package server_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// lateWriteNode delays its first write.
type lateWriteNode struct {
	*concord.Node
	delay   time.Duration
	delayed atomic.Bool
}

func (n *lateWriteNode) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if !t.ReadOnly() && !n.delayed.Swap(true) {
		time.Sleep(n.delay)
	}
	return n.Node.Txn(ctx, t)
}

func TestNumberOfUndoTime(t *testing.T) {
	for _, c := range []struct {
		delay  time.Duration
		status int
		want   string
	}{{5*time.Minute - time.Second, 200, ""}, {5*time.Minute + time.Second, 503, "to resume it, send"}} {
		virtual.Subtest(t, c.delay.String(), func(t *testing.T) {
			m := startDefaultMember(t)
			m.fill("k", 1, 20, "")
			addrs, _ := start(t, &lateWriteNode{Node: m.node, delay: c.delay}, m.node, server.Config{Limits: kv.Limits{Ops: 8}})
			newBrowser(t, addrs[0].String()).expect("POST /v1/history/undo", "", `{"revisions":[2]}`, c.status, c.want)
		})
	}
}

func TestNumberOfHistoryAge(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		const age = 320 // seconds
		m := startDefaultMember(t)
		m.expect("PUT /v1/cluster/history", "", fmt.Sprintf(`{"max_age_ms":%d}`, age*1000), 200, "")
		m.fill("first", 0, 0, "")
		for second := 1; second <= age+age/16+4; second++ { // the member checks once per second
			time.Sleep(time.Second)
			m.fill("later", second, second, "")
			if second == age-1 {
				m.expectCount("GET /v1/history?prefix=first", `"key":`, 1)
			}
		}
		m.expectCount("GET /v1/history?prefix=first", `"key":`, 0)
	})
}

func TestNumberOfHistoryQueries(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		disk := newStoppingDisk(t, vfs.OpRead, "history")
		m := serveOnDisk(t, &disk.Mem, concord.EnableHistory())
		time.Sleep(5 * time.Second)
		m.fill("k", 1, 1, "")
		time.Sleep(17 * time.Second) // until the record is in a file
		disk.stop()
		var queries sync.WaitGroup
		for range 5 {
			queries.Go(func() { m.expect("GET /v1/history?prefix=k", "", "", 200, "k00001") })
		}
		synctest.Wait()
		if got := disk.blocked.Load(); got != 4 {
			t.Errorf("%d of 5 queries read the disk at once, want 4", got)
		}
		disk.resume()
		queries.Wait()
	})
}

func TestNumbersOfHistoryShares(t *testing.T) {
	const size, valueBytes = 2 << 20, 8 << 10
	for _, c := range []struct {
		series, query string
		sixteenths    int
	}{{"main", "", 8}, {"busy", "?ttl=1h", 7}} {
		virtual.Subtest(t, c.series, func(t *testing.T) {
			m := startDefaultMember(t)
			m.expect("PUT /v1/cluster/history", "", fmt.Sprintf(`{"max_bytes":%d}`, size), 200, "")
			random, value := rand.NewChaCha8([32]byte{}), make([]byte, valueBytes)
			for i := range size / valueBytes * 10 / 16 {
				m.must(random.Read(value))
				m.expect(fmt.Sprint("PUT /v1/keys/k", i, c.query), "", string(value), 201, "")
				time.Sleep(time.Second)
			}
			time.Sleep(10 * time.Second)
			got := int(resultOf[wire.HistoryStatus](m.browser, "GET /v1/cluster/history", "").Journal.Bytes)
			// The history removes whole files, and the series admin has a few records.
			if share := size / 16 * c.sixteenths; got < share*9/10 || got > share+valueBytes {
				t.Errorf("the history has %d bytes, want nearly %d", got, share)
			}
		})
	}
}
