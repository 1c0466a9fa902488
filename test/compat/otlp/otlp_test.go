package otlp

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/metadata"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// caller is the ID of the client's span, the parent of the members' spans.
const caller = "00f067aa0ba902b7"

// trace returns a unique trace ID.
func trace(n int) string { return fmt.Sprintf("4bf92f3577b34da6a3ce929d0e0e%04x", n) }

func parent(n int) string { return "00-" + trace(n) + "-" + caller + "-01" }

// putGRPC puts a key as part of trace n.
func putGRPC(ctx context.Context, m *member, n int) error {
	_, err := m.client.Put(metadata.AppendToOutgoingContext(ctx, "traceparent", parent(n)), "key", "value")
	return err
}

// putHTTP does the same through the JSON gateway.
func putHTTP(ctx context.Context, m *member, n int) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+m.addr+"/v3/kv/put", strings.NewReader(`{"key":"a2V5","value":"dmFsdWU="}`))
	if err != nil {
		return err
	}
	req.Header.Set("Traceparent", parent(n))
	answer, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if text, err := io.ReadAll(answer.Body); err != nil || answer.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s: %w", answer.Status, text, err)
	}
	return nil
}

// tree formats the spans below a parent, sorted by name, each with its member and its
// child spans.
func tree(spans map[string][]span, trace, parent string) string {
	var below []string
	for _, s := range spans[trace+parent] {
		below = append(below, s.member+" "+s.Name+tree(spans, trace, s.SpanID))
	}
	if len(below) == 0 {
		return ""
	}
	slices.Sort(below)
	return "(" + strings.Join(below, ", ") + ")"
}

// writeTree returns the expected spans of a put: the call, the steps of the member that
// received it, and the replication on each member.
func writeTree(at *member, members []*member, call ...string) string {
	below := []string{fmt.Sprintf("%s api.put(%[1]s answer, %[1]s queue)", at.name)}
	for _, m := range members {
		below = append(below, fmt.Sprintf("%s operation.replicated(%[1]s apply, %[1]s log, %[1]s replicate)", m.name))
	}
	slices.Sort(below)
	out := strings.Join(below, ", ")
	for _, name := range slices.Backward(call) {
		out = at.name + " " + name + "(" + out + ")"
	}
	return "(" + out + ")"
}

// TestCollector puts keys at a follower, in traces that the client started. It compares
// the spans and metrics that the collector received. Then it restarts the collector and
// checks that new spans arrive.
func TestCollector(t *testing.T) {
	c := newCollector(t)
	process := c.start(t)
	members := startMembers(t, c)
	at := follower(t, members)

	arrives := func(n int, call ...string) {
		t.Helper()
		t.Log(writeTree(at, members, call...))
		cluster.Until(t, "the trace of "+call[0], func(context.Context) error {
			all, err := c.spans()
			if got, want := tree(all, trace(n), caller), writeTree(at, members, call...); err != nil || got != want {
				return fmt.Errorf("%v\ngot  %s\nwant %s", err, got, want)
			}
			return nil
		})
	}
	cluster.Until(t, "a put by gRPC", func(ctx context.Context) error { return putGRPC(ctx, at, 1) })
	arrives(1, "etcdserverpb.KV/Put")
	cluster.Until(t, "a put by HTTP", func(ctx context.Context) error { return putHTTP(ctx, at, 2) })
	arrives(2, "POST /v3", "etcdserverpb.KV/Put")
	for _, m := range members {
		cluster.Until(t, "the metrics of "+m.name, func(ctx context.Context) error { return allMetricsReceived(ctx, t, c, m) })
	}

	if err := process.Terminate(); err != nil {
		t.Errorf("the collector exited: %v", err)
	}
	cluster.Until(t, "a put without the collector", func(ctx context.Context) error { return putGRPC(ctx, at, 3) })
	c.start(t)
	n := 3
	cluster.Until(t, "traces after a restart of the collector", func(ctx context.Context) error {
		n++
		if err := putGRPC(ctx, at, n); err != nil {
			return err
		}
		all, err := c.spans()
		for i := 4; i <= n; i++ {
			if tree(all, trace(i), caller) == writeTree(at, members, "etcdserverpb.KV/Put") {
				return err
			}
		}
		return fmt.Errorf("none of %d traces has arrived completely: %v", n-3, err)
	})
}

// allMetricsReceived returns nil if the collector has received every metric that the
// member exports to Prometheus.
func allMetricsReceived(ctx context.Context, t *testing.T, c *collector, m *member) error {
	got, err := c.metrics(m.name)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+m.addr+"/metrics", nil)
	if err != nil {
		return err
	}
	page, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer page.Body.Close()
	shown, missing := 0, []string(nil)
	for lines := bufio.NewScanner(page.Body); lines.Scan(); {
		if name, ok := strings.CutPrefix(lines.Text(), "# TYPE "); ok {
			name, _, _ = strings.Cut(name, " ")
			shown++
			if !got[name] {
				missing = append(missing, name)
			}
		}
	}
	if shown == 0 || len(missing) > 0 {
		return fmt.Errorf("%d of %d metrics are missing: %q", len(missing), shown, missing)
	}
	t.Logf("%s: %d metrics", m.name, shown)
	return nil
}
