package client_test

import (
	"context"
	"errors"
	"iter"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// countingClient counts the requests that an idle machine can send.
type countingClient struct {
	*client.Client
	requests atomic.Int64
}

func (c *countingClient) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	c.requests.Add(1)
	return c.Client.Range(ctx, r)
}

func (c *countingClient) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	c.requests.Add(1)
	return c.Client.Txn(ctx, t)
}

func (c *countingClient) KeepAlive(ctx context.Context, id kv.LeaseID) (kv.LeaseResult, error) {
	c.requests.Add(1)
	return c.Client.KeepAlive(ctx, id)
}

func (c *countingClient) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	c.requests.Add(1)
	return c.Client.Watch(ctx, w)
}

func (c *countingClient) ReportReader(ctx context.Context, r kv.ConfigReader) error {
	c.requests.Add(1)
	return c.Client.ReportReader(ctx, r)
}

func TestRequestsOfIdleMachine(t *testing.T) { virtual.Run(t, testRequestsOfIdleMachine) }

func testRequestsOfIdleMachine(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	node := concordtest.Start(t, 1, concord.Timing(time.Second, 5*time.Second)).Node(0)
	addr, stopServer := serveCluster(t, node, node, server.Config{})
	_, err := node.Put(ctx, "app/port", "80")
	must(err)
	holder, err := coord.Acquire(ctx, node, "lock")
	must(err)
	defer holder.Release(ctx)

	machine := &countingClient{Client: open(t, client.Config{Endpoints: []string{addr}})}
	settings, err := config.Bind(ctx, machine, "app/", struct{ Port int }{})
	must(err)
	defer settings.Close()
	must(settings.Report("web"))
	_, err = service.Register(ctx, machine, service.Instance{Service: "web", Address: "10.0.0.1", Port: 80})
	must(err)
	go func() {
		for range service.Watch(ctx, machine, "web") {
		}
	}()
	go func() { _, _ = coord.Acquire(ctx, machine, "lock") }()

	const seconds = 300
	time.Sleep(10 * time.Second)
	machine.requests.Store(0)
	for range seconds {
		_, err := node.Put(ctx, "other", "") // the cluster is not idle
		must(err)
		time.Sleep(time.Second)
	}
	rate := float64(machine.requests.Load()) / seconds
	t.Logf("%.3f requests per second", rate)
	if rate > 1.02 { // the jitter can add a renewal to each lease
		t.Errorf("%.2f requests per second, want 1", rate)
	}

	stopServer()
	time.Sleep(10 * time.Second)
	if settings.Err() == nil {
		t.Error("the binding has not noticed the outage within 10s")
	}
}

func TestReportNeedsNoHealthCheck(t *testing.T) { virtual.Run(t, testReportNeedsNoHealthCheck) }

func testReportNeedsNoHealthCheck(t *testing.T) {
	var requests atomic.Int64
	working := virtual.Listen(t)
	web := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1) // a connection of gRPC counts too
		_, _ = w.Write([]byte("{}"))
	})}
	defer web.Close()
	go func() { _ = web.Serve(working) }()
	hanging := virtual.Listen(t)
	defer hanging.Close()
	report := func(endpoints ...string) error {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		c := open(t, client.Config{Endpoints: endpoints})
		return errors.Join(c.ReportReader(ctx, kv.ConfigReader{ID: "a", Name: "web", Prefixes: []string{"app/"}}), c.Close())
	}
	if err := report(working.Addr().String(), hanging.Addr().String()); err != nil || requests.Load() != 1 {
		t.Errorf("got %d requests and the error %v, want one request", requests.Load(), err)
	}
	node := concordtest.Start(t, 1).Node(0)
	member, _ := serveCluster(t, node, node, server.Config{})
	started := time.Now()
	if err := report(hanging.Addr().String(), member); err != nil || time.Since(started) > 2*time.Second {
		t.Errorf("the report has needed %v to pass a hanging member: %v", time.Since(started), err)
	}
}

// slowQuorum is a member that is farther from the quorum than the leader.
type slowQuorum struct{ *concord.Node }

func (m slowQuorum) AuthStatus(ctx context.Context) (kv.AuthStatus, error) {
	time.Sleep(20 * time.Millisecond)
	return m.Node.AuthStatus(ctx)
}

func TestFailoverKeepsTheOrder(t *testing.T) { virtual.Run(t, testFailoverKeepsTheOrder) }

func testFailoverKeepsTheOrder(t *testing.T) {
	node := concordtest.Start(t, 1).Node(0)
	first, _ := serveCluster(t, cutOff{node}, singleMember{store: node, id: 1}, server.Config{})
	second, _ := serveCluster(t, slowQuorum{node}, singleMember{store: node, id: 2}, server.Config{})
	fastest, _ := serveCluster(t, node, singleMember{store: node, id: 3}, server.Config{})
	c := open(t, client.Config{Endpoints: []string{first, second, fastest}})
	_, readErr := kv.Get(t.Context(), c, "a", kv.Strong)
	status, err := c.Status(t.Context(), "")
	if !errors.Is(readErr, kv.ErrKeyNotFound) || err != nil || status.Member != 2 {
		t.Errorf("the client uses member %v, want 2: %v, %v", status.Member, readErr, err)
	}
}
