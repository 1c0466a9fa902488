package server_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// httpCrowd is a member with many HTTP clients. It counts their costs.
type httpCrowd struct {
	*browser
	node    *concord.Node
	ctx     context.Context // ends the requests in the background
	running sync.WaitGroup

	calls, keysRead, watchEvents, bytesReceived, responses atomic.Int64
}

func startHTTPCrowd(t *testing.T) *httpCrowd {
	c := new(httpCrowd)
	c.node = concordtest.Start(t, 1, concord.Timing(time.Second, 10*time.Second), concord.Observe(observe.Observer{
		API: func(e observe.API) {
			c.calls.Add(1)
			if e.Level != "" {
				c.keysRead.Add(int64(e.Keys))
			}
		},
		Watch: func(e observe.Watch) { c.watchEvents.Add(int64(e.Events)) },
	})).Node(0)
	addrs, _ := start(t, c.node, c.node, server.Config{})
	c.browser = newBrowser(t, addrs[0].String())
	c.ctx = t.Context()
	t.Cleanup(c.running.Wait)
	return c
}

func (c *httpCrowd) must(_ any, err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// Write counts the bytes of a response.
func (c *httpCrowd) Write(b []byte) (int, error) {
	c.bytesReceived.Add(int64(len(b)))
	return len(b), nil
}

// begin sends a request in the background, and reads its response until the test ends.
func (c *httpCrowd) begin(method, target string) {
	c.running.Go(func() {
		r, _ := http.NewRequestWithContext(c.ctx, method, c.base+target, nil) // the URL is valid
		resp, err := c.web.Do(r)
		if c.ctx.Err() == nil && (err != nil || resp.StatusCode != http.StatusOK) {
			c.t.Errorf("%s %s: got %+v and %v, want the status 200", method, target, resp, err)
		}
		if err == nil {
			defer resp.Body.Close()
			c.responses.Add(1)
			_, _ = io.Copy(c, resp.Body) // the end of the test interrupts a stream
		}
	})
	time.Sleep(time.Millisecond) // the listener has a short backlog
}

func (c *httpCrowd) follow(n int, target string) {
	for range n {
		c.begin(http.MethodGet, target)
	}
}

func (c *httpCrowd) register(id int) {
	c.must(service.Put(c.ctx, c.node, service.Instance{Service: "web", Address: "10.0.0.1", Port: 1000 + id}, time.Hour))
}

func (c *httpCrowd) newLease(id int) {
	c.must(c.node.Grant(c.ctx, kv.Grant{ID: kv.LeaseID(id), TTL: time.Hour}))
}

func (c *httpCrowd) revoke(id int) { c.must(c.node.Revoke(c.ctx, kv.LeaseID(id))) }

func lockTarget(lease int, options string) string {
	return fmt.Sprintf("/v1/locks/l?lease=%x%s", lease, options)
}

// enqueue adds clients with the leases from first to last to the lock l.
func (c *httpCrowd) enqueue(first, last int, options string, status int) {
	for id := first; id <= last; id++ {
		c.newLease(id)
		c.expect("POST "+lockTarget(id, options+"&wait=1ms"), "", "", status, "")
	}
}

// costsOf runs event, and returns what it has cost per affected client.
func (c *httpCrowd) costsOf(affected int, event func()) map[string]float64 {
	counters := map[string]*atomic.Int64{
		"calls": &c.calls, "keys read": &c.keysRead, "watch events": &c.watchEvents, "bytes": &c.bytesReceived,
	}
	time.Sleep(time.Second)
	for _, counter := range counters {
		counter.Store(0)
	}
	event()
	time.Sleep(time.Second)
	costs := map[string]float64{}
	for name, counter := range counters {
		costs[name] = float64(counter.Load()) / float64(affected)
	}
	return costs
}

// followersCost is like costsOf for an event that each of n streams must report.
func (c *httpCrowd) followersCost(n int, event func()) map[string]float64 {
	costs := c.costsOf(n, event)
	if costs["bytes"] < 50 {
		c.t.Errorf("a follower has received %.0f bytes, want an event", costs["bytes"])
	}
	return costs
}

// handoverCost is like costsOf for an event that ends the waits of some requests.
func (c *httpCrowd) handoverCost(served int, event func()) map[string]float64 {
	costs := c.costsOf(served, event)
	if got := c.responses.Load(); got != int64(served) {
		c.t.Errorf("%d requests have ended, want %d", got, served)
	}
	return costs
}

// lockQueue is a lock whose first clients hold it, while all later ones wait.
type lockQueue struct {
	holders        int
	holder, waiter string // the parameters of these clients
}

func (q lockQueue) fill(c *httpCrowd, n int) {
	c.enqueue(1, q.holders, q.holder, http.StatusOK)
	c.enqueue(q.holders+1, n, q.waiter, http.StatusConflict)
}

// newWaiter measures one more client of a lock that each client also follows.
func (q lockQueue) newWaiter(c *httpCrowd, n int) map[string]float64 {
	q.fill(c, n)
	c.follow(n, "/v1/locks/l?watch")
	return c.costsOf(1, func() { c.enqueue(n+1, n+1, q.holder, http.StatusConflict) })
}

func (q lockQueue) newHolder(c *httpCrowd, n int) map[string]float64 {
	q.fill(c, n)
	c.follow(n, "/v1/locks/l?watch")
	return c.followersCost(n, func() { c.revoke(1) })
}

func (q lockQueue) newHolderWithOneFollower(c *httpCrowd, n int) map[string]float64 {
	q.fill(c, n)
	c.follow(1, "/v1/locks/l?watch")
	return c.followersCost(1, func() { c.revoke(1) })
}

// repeatedWait measures the requests with which the libraries continue to wait.
func (q lockQueue) repeatedWait(c *httpCrowd, n int) map[string]float64 {
	q.fill(c, n)
	return c.costsOf(n-q.holders, func() {
		for id := q.holders + 1; id <= n; id++ {
			c.expect("POST "+lockTarget(id, q.waiter+"&wait=1ms"), "", "", http.StatusConflict, "")
		}
	})
}

func (q lockQueue) handover(c *httpCrowd, n int) map[string]float64 {
	q.fill(c, n)
	for id := q.holders + 1; id <= n; id++ {
		c.begin(http.MethodPost, lockTarget(id, q.waiter+"&wait=1m"))
	}
	served := 1
	if q.waiter == "&shared" {
		served = n - q.holders
	}
	return c.handoverCost(served, func() { c.revoke(1) })
}

// TestCostsOfHTTPClients checks that the costs of an event per affected client do not grow with the
// number of clients, instances and waiters.
func TestCostsOfHTTPClients(t *testing.T) {
	election := lockQueue{holders: 1, holder: "&value=v", waiter: "&value=v"}
	semaphore := lockQueue{holders: 3, holder: "&slots=3", waiter: "&slots=3"}
	readers := lockQueue{holders: 1, waiter: "&shared"}
	for name, measure := range map[string]func(c *httpCrowd, n int) map[string]float64{
		"new instance": func(c *httpCrowd, n int) map[string]float64 {
			for id := range n {
				c.register(id)
			}
			c.follow(n, "/v1/services/web?watch&differences")
			return c.followersCost(n, func() { c.register(n) })
		},
		"changed setting": func(c *httpCrowd, n int) map[string]float64 {
			for id := range n {
				c.must(kv.Put(c.ctx, c.node, fmt.Sprint("app/", id), "old"))
			}
			c.follow(n, "/v1/watch?prefix=app/&initial")
			return c.followersCost(n, func() { c.must(kv.Put(c.ctx, c.node, "app/0", "new")) })
		},
		"new job": func(c *httpCrowd, n int) map[string]float64 {
			for id := 1; id <= n; id++ {
				c.newLease(id)
				c.begin(http.MethodPost, fmt.Sprintf("/v1/queue-claims/q?wait=1m&lease=%x", id))
			}
			return c.handoverCost(1, func() { c.expect("POST /v1/queues/q", "", `{"data":""}`, http.StatusOK, "") })
		},
		"renewal of a shared lock": func(c *httpCrowd, n int) map[string]float64 {
			c.enqueue(1, n, "&shared", http.StatusOK)
			return c.costsOf(n, func() {
				for id := 1; id <= n; id++ {
					c.expect("PUT "+lockTarget(id, ""), "", "", http.StatusOK, "")
				}
			})
		},
		"new candidate":                election.newWaiter,
		"new leader":                   election.newHolder,
		"new leader with one follower": election.newHolderWithOneFollower,
		"wait for an election":         election.repeatedWait,
		"handover of an election":      election.handover,
		"new waiter of a semaphore":    semaphore.newWaiter,
		"new holder of a semaphore":    semaphore.newHolderWithOneFollower,
		"wait for a semaphore":         semaphore.repeatedWait,
		"handover of a semaphore":      semaphore.handover,
		"wait for a shared lock":       readers.repeatedWait,
		"handover to shared holders":   readers.handover,
	} {
		t.Run(name, func(t *testing.T) {
			var few, many map[string]float64
			virtual.Subtest(t, "20", func(t *testing.T) { few = measure(startHTTPCrowd(t), 20) })
			virtual.Subtest(t, "200", func(t *testing.T) { many = measure(startHTTPCrowd(t), 200) })
			t.Logf("per client: %v with 20 clients, and %v with 200", few, many)
			for cost := range few {
				if many[cost] > 2*few[cost] {
					t.Errorf("%s per client: %.1f with 20 clients, and %.1f with 200; want at most twice as many", cost, few[cost], many[cost])
				}
			}
		})
	}
}
