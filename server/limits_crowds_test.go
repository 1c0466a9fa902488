package server

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/poll"
)

// TestGrowingResultsWait checks the calls that learn the size of their result step by step. Each
// finds memory for its first step, but not for all. It must then wait without memory, and succeed.
func TestGrowingResultsWait(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	node, err := concord.Open(ctx, t.TempDir())
	must(t, err)
	t.Cleanup(func() { must(t, node.Close()) })
	document := `{"n":1,"text":"` + strings.Repeat("x", 500<<10) + `"}`
	for i := range 6 {
		_, err = kv.Put(ctx, node, fmt.Sprint("k/", i), document)
		must(t, err)
	}
	_, err = coord.NewQueue(node, "q").Add(ctx, []byte(document))
	must(t, err)
	lease, err := node.Grant(ctx, kv.Grant{TTL: time.Hour})
	must(t, err)
	s, conn := serveWithResults(t, node, node, 64<<20)
	overHTTP := func(method, path, body string) func() error {
		return func() error {
			r, _ := http.NewRequestWithContext(ctx, method, fmt.Sprint("http://", s.Addrs()[0], path), strings.NewReader(body))
			r.Close = true
			resp, err := http.DefaultClient.Do(r)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			text, err := io.ReadAll(resp.Body)
			if resp.StatusCode != http.StatusOK {
				return fmt.Errorf("%s: %.300s", resp.Status, text)
			}
			return err
		}
	}
	for _, c := range []struct {
		name string
		free int64
		call func() error
	}{
		{"gRPC filter", 3 << 20, func() error {
			r := &pb.RangeRequest{Key: []byte("k/"), RangeEnd: []byte("k0")}
			extension.Set(r, &extension.ReadRequest{Where: "n == 1"})
			_, err := pb.NewKVClient(conn).Range(ctx, r)
			return err
		}},
		{"HTTP filter", 3 << 20, overHTTP("GET", "/v1/keys?prefix=k/&where=n==1", "")},
		{"PATCH", 1200 << 10, overHTTP("PATCH", "/v1/keys/k/0", `{"n":2}`)},
		{"claim", 1200 << 10, overHTTP("POST", "/v1/queue-claims/q?lease="+lease.ID.String(), "")},
		{"jobs", 1200 << 10, overHTTP("GET", "/v1/queues/q", "")},
	} {
		results := s.limits.Results
		others := results.TryReserve(nil, results.Size()-c.free)
		done := make(chan error, 1)
		go func() { done <- c.call() }()
		poll.Until(t, c.name+" waits without memory", func() bool {
			return len(done) > 0 || results.Waiting() == 1 && results.Used() == results.Size()-c.free
		})
		results.Release(others)
		if err := <-done; err != nil {
			t.Errorf("%s: %v", c.name, err)
		}
		poll.Until(t, c.name+" releases its memory", func() bool { return results.Used() == 0 })
	}
}

// TestFullQueueRefusesSingleRequests sends more large requests on one connection than can wait.
func TestFullQueueRefusesSingleRequests(t *testing.T) {
	t.Parallel()
	s, store, put := startBlocking(t, time.Minute)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	const requests = 100 // their first parts need 25 MiB
	results := make(chan error, requests)
	for range requests {
		go func() { results <- put(ctx, "large", 1<<20) }()
	}
	<-store.started
	poll.Until(t, "a refusal", func() bool { return len(results) > 0 })
	must(t, put(ctx, "small", 1))
	store.next <- struct{}{}
	for ended := 0; ended < requests; {
		select {
		case <-store.started:
			store.next <- struct{}{}
		case err := <-results:
			ended++
			if err != nil && status.Convert(err).Message() != rpctypes.ErrTooManyRequests.Error() {
				t.Fatalf("got %v, want success or a refusal", err)
			}
		}
	}
	poll.Until(t, "release the memory", func() bool { return s.limits.Requests.Used()+s.limits.Usage().IncompleteBytes == 0 })
}
