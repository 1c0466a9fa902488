package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
)

// TestRequestsWithoutResultMemory sends requests while other reads have all memory for results.
func TestRequestsWithoutResultMemory(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	node, err := concord.Open(ctx, t.TempDir())
	must(t, err)
	t.Cleanup(func() { must(t, node.Close()) })
	s, _ := serveWithResults(t, node, node, 64<<20)
	send := func(timeout time.Duration, method, path, body string) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		r, _ := http.NewRequestWithContext(ctx, method, fmt.Sprint("http://", s.Addrs()[0], path), strings.NewReader(body))
		r.Close = true
		r.Header.Set("Content-Type", "application/json")
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		if resp.StatusCode != http.StatusOK {
			return fmt.Errorf("%s %s: %s %s", method, path, resp.Status, text)
		}
		return err
	}
	_, err = coord.NewQueue(node, "q").Add(ctx, make([]byte, 20<<10))
	must(t, err)
	lease, err := node.Grant(ctx, kv.Grant{TTL: time.Hour})
	must(t, err)
	claim := "/v1/queue-claims/q?lease=" + lease.ID.String()
	must(t, send(time.Minute, "POST", claim, ""))
	var last kv.PutResult
	for _, letter := range []string{"a", "b"} {
		last, err = kv.Put(ctx, node, "k", strings.Repeat(letter, 12<<10))
		must(t, err)
	}
	results := s.limits.Results
	others := results.TryReserve(nil, results.Size())

	must(t, send(time.Minute, "PUT", claim, ""))
	must(t, send(time.Minute, "DELETE", claim, ""))
	undo := fmt.Sprintf(`{"key":"k","rev":%d,"dry_run":true}`, last.Revision-1)
	if err := send(300*time.Millisecond, "POST", "/v1/history/undo", undo); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want an undo that waits for memory", err)
	}
	results.Release(others)
	must(t, send(time.Minute, "POST", "/v1/history/undo", undo))
}
