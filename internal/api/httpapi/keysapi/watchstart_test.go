package keysapi_test

import (
	"fmt"
	"io"
	"net/url"
	"strings"
	"testing"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// TestWatchStart opens streams over several keys while a client changes all of these keys at once.
// Each event must contain all changes of its revision, also at the start of the stream.
func TestWatchStart(t *testing.T) {
	m := start(t)
	const keys = 32
	query, txn := url.Values{}, kv.Txn{}
	for i := range keys {
		key := fmt.Sprintf("k/%02d", i)
		query.Add("key", key)
		txn.Success = append(txn.Success, kv.Op{Kind: kv.OpPut, Key: []byte(key), Value: []byte("v")})
	}
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for {
			select {
			case <-stop:
				return
			default:
			}
			if _, err := m.node.Txn(t.Context(), txn); err != nil {
				t.Error(err)
				return
			}
		}
	}()
	for range 20 {
		s := m.watch("?"+query.Encode(), "")
		if e, err := s.next(); err != nil || len(e.Events) != keys {
			t.Errorf("the first event has %d changes (%v), want %d", len(e.Events), err, keys)
		}
		_ = s.Close()
	}
	close(stop)
	<-done
}

// TestWatchWithoutLeader checks that a browser receives an error, after which it reconnects, if the
// current keys cannot be read because the cluster has no leader.
func TestWatchWithoutLeader(t *testing.T) {
	need.Long(t)
	cluster := concordtest.Start(t, 3)
	m, stop := serve(t, cluster.Node(0))
	defer stop()
	cluster.Kill(1)
	cluster.Kill(2)
	resp := m.send("GET /v1/watch?initial", "Accept: text/event-stream", "")
	defer resp.Body.Close()
	if text, err := io.ReadAll(resp.Body); err != nil || !strings.Contains(string(text), "event: failed") || !strings.Contains(string(text), "unavailable") {
		t.Errorf("got %q and %v, want the event failed", text, err)
	}
}
