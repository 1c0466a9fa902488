package member

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
	"github.com/concord-kv/concord/test/harness/poll"
)

// nextEvent waits for the next event of a subscription. It must have the type E.
func nextEvent[E observe.Event](t *testing.T, s *observe.Subscription) (e E) {
	t.Helper()
	select {
	case got := <-s.Events():
		e, ok := got.(E)
		if !ok {
			t.Fatalf("got %T %+v", got, got)
		}
		return e
	case <-time.After(30 * time.Second):
		t.Fatalf("no %T came", e)
	}
	return e
}

// callTest is a call and the expected fields of its event.
type callTest struct {
	name, level, result string
	keys                int
	ttl, condition      bool
	call                func(ctx context.Context) error
}

func txnOf(n *Node, t kv.Txn) func(context.Context) error {
	return func(ctx context.Context) error { _, err := n.Txn(ctx, t); return err }
}

func putOp(key string) kv.Op { return kv.Op{Kind: kv.OpPut, Key: []byte(key), Value: []byte("value")} }
func delOp(key string) kv.Op { return kv.Op{Kind: kv.OpDelete, Key: []byte(key)} }
func getOp(key string) kv.Op { return kv.Op{Kind: kv.OpRange, Range: &kv.Range{Key: []byte(key)}} }

// writeTests returns the tests for writes of keys.
func writeTests(n *Node) []callTest {
	absent := []kv.Compare{{Key: []byte("absent"), Target: kv.CompareVersion}}
	return []callTest{
		{"api.put", "", "ok", 1, false, false, txnOf(n, kv.Txn{Success: []kv.Op{putOp("a")}})},
		{"api.put", "", "ok", 1, true, false, func(ctx context.Context) error {
			_, err := n.Put(ctx, "b", "v", kv.WithTTL(time.Hour))
			return err
		}},
		{"api.put", "", "invalid argument", 1, false, false, txnOf(n, kv.Txn{Success: []kv.Op{putOp("")}})},
		{"api.put_if", "", "ok", 1, false, true, txnOf(n, kv.Txn{Compare: absent, Success: []kv.Op{putOp("c")}})},
		{"api.put_many", "", "ok", 2, false, false, txnOf(n, kv.Txn{Success: []kv.Op{putOp("d"), putOp("e")}})},
		{"api.delete", "", "ok", 1, false, false, txnOf(n, kv.Txn{Success: []kv.Op{delOp("d")}})},
		{"api.delete_if", "", "ok", 2, false, true, txnOf(n, kv.Txn{Compare: absent, Success: []kv.Op{delOp("e")}, Failure: []kv.Op{getOp("e")}})},
		{"api.delete_many", "", "ok", 2, false, false, txnOf(n, kv.Txn{Success: []kv.Op{delOp("x"), delOp("y")}})},
		{"api.txn", "", "ok", 2, false, false, txnOf(n, kv.Txn{Success: []kv.Op{putOp("f"), getOp("f")}})},
		{"api.txn", "", "ok", 2, false, true, txnOf(n, kv.Txn{Compare: absent, Success: []kv.Op{putOp("g")}, Failure: []kv.Op{delOp("g")}})},
	}
}

// readTests returns the tests for reads, leases and compaction. They use the keys of writeTests.
func readTests(n *Node) []callTest {
	lease := kv.LeaseID(7)
	return []callTest{
		{"api.get_many", "strong", "ok", 2, false, false, txnOf(n, kv.Txn{Success: []kv.Op{getOp("a"), getOp("b")}})},
		{"api.get", "strong", "ok", 1, false, false, func(ctx context.Context) error {
			_, err := n.Get(ctx, "a", kv.Strong)
			return err
		}},
		{"api.get", "eventual", "not found", 0, false, false, func(ctx context.Context) error {
			_, err := n.Get(ctx, "absent", kv.Eventual)
			return err
		}},
		{"api.get", "leader", "ok", 1, false, false, func(ctx context.Context) error {
			_, err := n.Range(ctx, kv.Range{Key: []byte("a"), Level: kv.Leader})
			return err
		}},
		{"api.range", "strong", "ok", 5, false, false, func(ctx context.Context) error {
			_, err := n.Range(ctx, kv.Range{Key: []byte("a"), End: []byte("z")})
			return err
		}},
		{"api.lease_grant", "", "ok", 0, true, false, func(ctx context.Context) error {
			_, err := n.Grant(ctx, kv.Grant{ID: lease, TTL: time.Minute})
			return err
		}},
		{"api.lease_keep_alive", "", "ok", 0, false, false, func(ctx context.Context) error {
			_, err := n.KeepAlive(ctx, lease)
			return err
		}},
		{"api.lease_ttl", "strong", "ok", 0, false, false, func(ctx context.Context) error {
			_, err := n.TimeToLive(ctx, lease, true)
			return err
		}},
		{"api.leases", "strong", "ok", 1, false, false, func(ctx context.Context) error {
			_, err := n.Leases(ctx)
			return err
		}},
		{"api.lease_revoke", "", "ok", 0, false, false, func(ctx context.Context) error {
			_, err := n.Revoke(ctx, lease)
			return err
		}},
		{"api.compact", "", "ok", 0, false, false, func(ctx context.Context) error {
			_, err := n.Compact(ctx, 3)
			return err
		}},
		{"api.compact", "", "out of range", 0, false, false, func(ctx context.Context) error {
			_, err := n.Compact(ctx, 1)
			return err
		}},
	}
}

// TestCallEvents checks that each call of a client causes exactly one event.
func TestCallEvents(t *testing.T) {
	t.Parallel()
	n := open(t, t.TempDir())
	if err := n.Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, name := range observe.Names() {
		if strings.HasPrefix(name, "api.") {
			names = append(names, name)
		}
	}
	s, err := n.Subscribe(t.Context(), names...)
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range append(writeTests(n), readTests(n)...) {
		start := time.Now()
		err := test.call(t.Context())
		e := nextEvent[observe.API](t, s)
		got := callTest{name: e.Name(), level: e.Level, result: e.Result, keys: e.Keys, ttl: e.HasTTL, condition: e.HasCondition}
		test.call = nil
		if diff := cmp.Diff(test, got, cmp.AllowUnexported(callTest{})); diff != "" {
			t.Errorf("%s: event (-want +got):\n%s", test.name, diff)
		}
		if ok := e.Result == "ok"; ok != (err == nil) {
			t.Errorf("%s: the event has the result %q, but the call returned %v", test.name, e.Result, err)
		}
		if e.Start.Before(start) {
			t.Errorf("%s: the event has a start %v before the call", test.name, start.Sub(e.Start))
		}
		if e.Duration <= 0 {
			t.Errorf("%s: duration %v, want more than 0", test.name, e.Duration)
		}
		if err == nil && e.Revision <= 0 && e.Name() != "api.get" {
			t.Errorf("%s: revision %d, want more than 0", test.name, e.Revision)
		}
		checkPhases(t, &e)
		select {
		case more := <-s.Events():
			t.Errorf("%s: second event %s, want one event", test.name, more.Name())
		default:
		}
	}
}

// checkPhases checks that the event of a successful write has phases in the right order, and that
// other events have none.
func checkPhases(t *testing.T, e *observe.API) {
	t.Helper()
	p := e.Phases
	if e.Level != "" || e.Result != "ok" {
		// A compaction that is rejected as out of range was applied.
		if e.Result != "out of range" && p != (observe.Phases{}) {
			t.Errorf("%s with the result %q: phases %+v, want none", e.Name(), e.Result, p)
		}
		return
	}
	if order := []time.Duration{1, p.Queued, p.Logged, p.Committed, p.Applied, p.Answered}; !slices.IsSorted(order) {
		t.Errorf("%s: phases %+v are zero or not in order", e.Name(), p)
	}
	if p.Answered != e.Duration {
		t.Errorf("%s: answered after %v, want the duration %v", e.Name(), p.Answered, e.Duration)
	}
}

// TestSubscribe checks that an unknown event name is rejected, and that a subscription ends with
// its context.
func TestSubscribe(t *testing.T) {
	t.Parallel()
	n := open(t, t.TempDir())
	if _, err := n.Subscribe(t.Context(), "api.nothing"); kv.CodeOf(err) != kv.InvalidArgument {
		t.Errorf("subscribe to an unknown event: %v, want code %v", err, kv.InvalidArgument)
	}
	ctx, cancel := context.WithCancel(t.Context())
	if _, err := n.Subscribe(ctx); err != nil {
		t.Fatal(err)
	}
	if !n.events.Measures() {
		t.Error("the member does not measure calls although there is a subscription")
	}
	cancel()
	poll.Until(t, "the subscription has ended", func() bool { return !n.events.Measures() })
}

// TestObserverPanic checks that panics of an observer do not affect the member, and that only the
// first one is logged.
func TestObserverPanic(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	n, err := openWith(t.Context(), t.TempDir(), Logger(slog.New(slog.NewTextHandler(&log, nil))), Observe(observe.Observer{
		API:   func(observe.API) { panic("of the observer") },
		State: func(observe.State) { panic("of the observer") },
		Disk:  func(observe.Disk) { panic("of the observer") },
		Apply: func(observe.Apply) { panic("of the observer") },
	}))
	if err != nil {
		t.Fatal(err)
	}
	for range 10 {
		if _, err := n.Put(t.Context(), "key", "value"); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(n.Err(), n.Close()); err != nil {
		t.Error(err)
	}
	if got := strings.Count(log.String(), "a function that observes events panicked"); got != 1 {
		t.Errorf("%d log lines about panics, want 1:\n%s", got, log.String())
	}
	if got := n.events.Hub.Panics(); got < 10 {
		t.Errorf("%d counted panics, want at least 10", got)
	}
}

// TestSlowRequestsAreLogged checks the log lines of slow requests. They contain durations but no
// keys and no values.
func TestSlowRequestsAreLogged(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	n, err := openWith(t.Context(), t.TempDir(), Logger(slog.New(slog.NewTextHandler(&log, nil))), SlowRequests(time.Nanosecond))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := n.Put(t.Context(), "the-secret-key", "the-secret-value"); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Get(t.Context(), "the-secret-key", kv.Strong); err != nil {
		t.Fatal(err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	if strings.Contains(log.String(), "secret") {
		t.Errorf("the log contains a key or a value:\n%s", log.String())
	}
	lines := 0
	for line := range strings.Lines(log.String()) {
		if !strings.Contains(line, `msg="slow request"`) {
			continue
		}
		lines++
		want := []string{"op=get", "took=", "result=ok", "keys=1", "bytes=14", "level=strong"}
		if lines == 1 {
			want = []string{"op=put", "took=", "result=ok", "keys=1", "bytes=", "queued=", "logged=", "committed=", "applied="}
		}
		for _, w := range want {
			if !strings.Contains(line, w) {
				t.Errorf("log line %d of a slow request does not contain %q: %s", lines, w, line)
			}
		}
	}
	if lines != 2 {
		t.Errorf("%d log lines of slow requests, want 2:\n%s", lines, log.String())
	}
}

// TestTraceEvents checks that the trace of a call is part of the event of the call and of the event
// of its proposal. A call without a trace causes no event for the Traces observers.
func TestTraceEvents(t *testing.T) {
	t.Parallel()
	var calls, traced []observe.API
	var proposals []observe.Proposal
	n := open(t, t.TempDir(), Observe(observe.Observer{
		API: func(e observe.API) { calls = append(calls, e) },
		Traces: observe.Traces{
			Traced:   func(e observe.API) { traced = append(traced, e) },
			Proposal: func(e observe.Proposal) { proposals = append(proposals, e) },
		},
	}))
	trace := observe.NewTrace([]byte("a trace"))
	if _, err := n.Put(observe.WithTrace(t.Context(), trace), "key", "value"); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Put(t.Context(), "key", "value"); err != nil {
		t.Fatal(err)
	}
	if len(calls) != 2 || calls[0].Trace != trace || !calls[1].Trace.IsZero() {
		t.Errorf("events of calls: %+v, want two, of which only the first has the trace", calls)
	}
	if len(traced) != 1 || traced[0] != calls[0] {
		t.Errorf("events of traced calls: %+v, want only %+v", traced, calls[0])
	}
	if len(proposals) != 1 {
		t.Fatalf("events of traced proposals: %+v, want one", proposals)
	}
	p := proposals[0]
	if p.Trace != trace {
		t.Errorf("trace of the proposal: %v, want %v", p.Trace, trace)
	}
	if p.Member != uint64(n.id) || p.Role != "leader" {
		t.Errorf("proposal of member %x with the role %s, want member %x as leader", p.Member, p.Role, uint64(n.id))
	}
	if p.Term == 0 || p.Index == 0 {
		t.Errorf("proposal with term %d and index %d, want both", p.Term, p.Index)
	}
	if p.Phases.Logged <= 0 || p.Phases.Applied < p.Phases.Committed {
		t.Errorf("phases of the proposal: %+v", p.Phases)
	}
}
