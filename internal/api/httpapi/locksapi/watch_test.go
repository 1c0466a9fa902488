package locksapi

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"iter"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/kv"
)

// compactingStore fails the next read or watch with [kv.ErrCompacted], if its flag is set.
type compactingStore struct {
	kv.Store
	kv.CallbackWatcher
	read, watch atomic.Bool
}

func (*compactingStore) Reserve(int64) error             { return nil }
func (*compactingStore) Collect(read func() error) error { return read() }
func (*compactingStore) Release()                        {}

func (s *compactingStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if s.read.Swap(false) {
		return kv.RangeResult{}, kv.ErrCompacted
	}
	return s.Store.Range(ctx, r)
}

func (s *compactingStore) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	if s.watch.Swap(false) {
		return func(yield func(kv.WatchBatch, error) bool) { yield(kv.WatchBatch{}, kv.ErrCompacted) }
	}
	return s.Store.Watch(ctx, w)
}

// pipeWriter lets a stream take over a connection.
type pipeWriter struct {
	http.ResponseWriter
	conn net.Conn
}

func (w pipeWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) { return w.conn, nil, nil }

func TestStreamSurvivesCompaction(t *testing.T) {
	for _, step := range []string{"first read", "shared read", "permission watch"} {
		t.Run(step, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testStreamSurvivesCompaction(t, step) })
		})
	}
}

func testStreamSurvivesCompaction(t *testing.T, step string) {
	node := concordtest.Start(t, 1).Node(0)
	caller := &compactingStore{Store: node}
	member := &compactingStore{Store: node}
	caller.read.Store(step == "first read")
	member.read.Store(step == "shared read")
	caller.watch.Store(step == "permission watch")

	streams := new(httpapi.Streams)
	r := httpapi.NewRequest(t.Context(), httptest.NewRequest(http.MethodGet, "/v1/locks/a?watch", nil), caller, streams)
	r.Name = "a"
	r.Member = &httpapi.Member{
		RequireLeader: func(context.CancelCauseFunc) func() { return func() {} },
		KeepLogin:     func(context.Context, *http.Request) {},
	}
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		a := &api{member: member}
		if err := a.watch(pipeWriter{ResponseWriter: httptest.NewRecorder(), conn: server}, r); err != nil {
			t.Error(err)
		}
	}()
	received := make(chan []byte)
	go func() {
		text, _ := io.ReadAll(client) // the text shows a failure
		received <- text
	}()

	time.Sleep(time.Second)
	lease, err := node.Grant(t.Context(), kv.Grant{TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	holder := kv.Op{Kind: kv.OpPut, Key: fmt.Appendf(nil, "a/%x", int64(lease.ID)), Lease: lease.ID}
	if _, err := node.Txn(t.Context(), kv.Txn{Success: []kv.Op{holder}}); err != nil {
		t.Error(err)
	}
	time.Sleep(time.Second)
	streams.Close()
	text := string(<-received)
	if strings.Count(text, "data: ") != 2 || !strings.Contains(text, `"name":"a"`) {
		t.Errorf("got %q, want an event without a holder, and one with a holder", text)
	}
}
