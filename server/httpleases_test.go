package server_test

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// grant creates leases with the IDs from 1 to n.
func (b *browser) grant(n int, header string) {
	b.t.Helper()
	for id := range n {
		b.expect(fmt.Sprintf("POST /v1/leases?ttl=1h&id=%x", id+1), header, "", 200, `"ttl_ms":3600000`)
	}
}

func TestLeaseRoutes(t *testing.T) {
	t.Parallel()
	_, m := startHTTP(t, 1)
	b := m[0]
	b.grant(1, "")
	b.grant(1, "")
	b.expect("POST /v1/leases?ttl=2h&id=1", "", "", 409, "LEASE_EXISTS")
	id := resultOf[wire.GrantedLease](b, "POST /v1/leases?ttl=600", "").ID
	b.expect("PUT /v1/keys/a?lease="+id, "", "", 201, "")
	b.expect("GET /v1/leases/"+id, "", "", 200, `"keys":[{"key":"a"}]`)
	b.expect("PUT /v1/leases/"+id, "", "", 200, `"ttl_ms":600000`)
	b.expect("DELETE /v1/leases/"+id, "", "", 200, "")
	b.expect("PUT /v1/leases/"+id, "", "", 404, "LEASE_NOT_FOUND")
	for _, request := range []string{
		"POST /v1/leases", "POST /v1/leases?ttl=0", "POST /v1/leases?ttl=1&id=", "POST /v1/leases?ttl=1&id=0",
		"POST /v1/locks/l?lease=", "POST /v1/locks/l?lease=1&ttl=5", "POST /v1/locks/l?value=a&shared", "POST /v1/locks/l?value=%ff",
		"GET /v1/locks/l?heartbeat=1s", "GET /v1/watch?heartbeat=0", "GET /v1/watch?heartbeat=1m", "DELETE /v1/services/a/b?lease=",
		"POST /v1/queue-claims/q", "POST /v1/queue-claims/?lease=1", "POST /v1/queue-claims/q?lease=1&max-attempts=0",
		"PATCH /v1/queue-claims/q?lease=1&retry-delay=", "PATCH /v1/queue-claims/q?lease=1&retry-delay=2&max-retry-delay=1",
		"GET /v1/queues/q?limit=0", "GET /v1/queues/q?state=", "GET /v1/queues/q?start-after=", "POST /v1/queues/q",
		"DELETE /v1/failed-jobs/q?entry=",
	} {
		b.expect(request, "", "", 400, `"outcome":"none"`)
	}
}

func TestLockWithLeaseOnSeveralMembers(t *testing.T) {
	virtual.Run(t, testLockWithLeaseOnSeveralMembers)
}

func testLockWithLeaseOnSeveralMembers(t *testing.T) {
	c, m := startHTTP(t, 3)
	m[0].grant(4, "")
	first := resultOf[wire.Lock](m[0], "POST /v1/locks/l%20ü?lease=1", "")
	if again := resultOf[wire.Lock](m[1], "POST /v1/locks/l%20ü?lease=1", ""); again != first {
		t.Errorf("got %+v for the repeated request, want %+v", again, first)
	}
	if _, err := coord.Acquire(t.Context(), c.Node(0), "l ü", coord.Try()); !errors.Is(err, coord.ErrHeld) {
		t.Errorf("coord.Acquire: got %v, want %v", err, coord.ErrHeld)
	}
	fence := "Concord-Fence: " + first.Fence
	m[2].expect("PUT /v1/keys/k", fence, "{}", 201, "")
	m[2].expect("PUT /v1/keys/k", fence+"\nIf-None-Match: *", "1", 412, "CONDITION_FAILED")
	m[2].expect("POST /v1/locks/l%20ü?lease=1&shared", "", "", 409, "another number of holders")
	m[0].expect("POST /v1/locks/l%20ü?lease=3", "", "", 409, "LOCK_HELD")
	m[0].expect("POST /v1/locks/l%20ü?lease=2&wait=1ms", "", "", 409, "keeps its place")
	m[1].expect("PUT /v1/locks/l%20ü?lease=2", "", "", 409, "LOCK_HELD")
	var waiters sync.WaitGroup
	waiters.Go(func() { m[1].expect("POST /v1/locks/l%20ü?lease=3&wait=1m", "", "", 200, "") })
	waiters.Go(func() { m[1].expect("POST /v1/locks/l%20ü?lease=4&wait=1m", "", "", 409, "LOCK_LOST") })
	poll.Until(t, "three waiters", func() bool { return len(resultOf[wire.Locks](m[0], "GET /v1/locks", "").Locks) == 4 })
	m[0].expect("DELETE /v1/leases/4", "", "", 200, "")
	for _, b := range m {
		b.expect("DELETE /v1/locks/l%20ü?lease=1", requestID(1), "", 200, `"released":true`)
	}
	for method, body := range map[string]string{"PUT": "2", "PATCH": "{}", "DELETE": ""} {
		m[2].expect(method+" /v1/keys/k", fence, body, 409, "LOCK_LOST")
	}
	m[0].expect("POST /v1/locks/l%20ü?lease=1&wait=1m", "", "", 409, "LOCK_LOST")
	m[2].expect("POST /v1/locks/l%20ü?lease=2&wait=1m", "", "", 200, "")
	m[2].expect("DELETE /v1/locks/l%20ü?lease=2&keep-lease", "", "", 200, "")
	waiters.Wait()

	// A late copy does not acquire the lock again, although its lease exists.
	m[0].expect("POST /v1/locks/late?lease=2", requestID(2), "", 200, "")
	m[0].expect("DELETE /v1/locks/late?lease=2&keep-lease", "", "", 200, "")
	m[1].expect("POST /v1/locks/late?lease=2", requestID(2), "", 409, "LOCK_LOST")
	m[1].expect("GET /v1/locks/late", "", "", 200, `{"locks":[]}`)
}

func TestLockWaitSurvivesOutage(t *testing.T) {
	need.Long(t)
	virtual.Run(t, testLockWaitSurvivesOutage)
}

func testLockWaitSurvivesOutage(t *testing.T) {
	c, m := startHTTP(t, 3)
	held := resultOf[wire.Lock](m[1], "POST /v1/locks/l?ttl=1h", "")
	var waiter sync.WaitGroup
	defer waiter.Wait()
	waiter.Go(func() { m[0].expect("POST /v1/locks/l?ttl=2s&wait=1m", "", "", 200, `"ttl_ms":2000`) })
	awaitClients := func(n int) {
		poll.Until(t, fmt.Sprint(n, " clients"), func() bool {
			all, _ := coord.List(t.Context(), c.Node(1), "l") // empty during an election
			return len(all) == n
		})
	}
	awaitClients(2)
	c.Partition([]int{0}, []int{1, 2})
	awaitClients(1)
	m[1].expect("DELETE /v1/locks/l?lease="+held.Lease, "", "", 200, "")
	c.Heal()
}

func TestConcurrentAttemptsHaveOneHolder(t *testing.T) {
	t.Parallel()
	c, m := startHTTP(t, 1)
	m[0].grant(16, "")
	var attempts sync.WaitGroup
	holders := make([]coord.Holder, 32)
	for i := range holders {
		attempts.Go(func() {
			holders[i], _ = coord.Proxy{Store: c.Node(0), Lease: kv.LeaseID(1 + i/2)}.Acquire(t.Context(), "l")
		})
	}
	attempts.Wait()
	holders = slices.DeleteFunc(holders, func(h coord.Holder) bool { return h.Token == 0 })
	if left := resultOf[wire.Locks](m[0], "GET /v1/locks/l", "").Locks; len(holders) != 2 || holders[0] != holders[1] || len(left) != 1 {
		t.Errorf("got the holders %v and the keys %v, want both copies of one attempt, and one key", holders, left)
	}
	m[0].expect("PUT /v1/keys/decimal/16?lease=10", "", "", 201, "")
	m[0].expect("PUT /v1/locks/decimal?lease=10", "", "", 200, `"key":"decimal/16"`)
	m[0].expect("DELETE /v1/locks/decimal?lease=10", "", "", 200, "")
}

func TestElectionOverHTTP(t *testing.T) {
	t.Parallel()
	c, m := startHTTP(t, 1)
	b := m[0]
	b.grant(1, "")
	await := b.events("/v1/locks/e?watch", "")
	await(`data: {"locks":[]}`)
	b.expect("POST /v1/locks/e?lease=1&value={}", "", "", 200, "")
	await(`"value":"{}"`)
	var candidate sync.WaitGroup
	defer candidate.Wait()
	candidate.Go(func() { b.expect("POST /v1/locks/e?ttl=1h&wait=1m&value=next", "", "", 200, "") })
	b.expect(`PUT /v1/locks/e?lease=1&value={"concord_lock":"shared"}`, "", "", 400, "several holders")
	b.expect("PUT /v1/locks/e?lease=1&value=changed", "", "", 200, "")
	await(`"value":"changed"`)
	b.expect("DELETE /v1/locks/e?lease=1", "", "", 200, "")
	await(`"value":"next"`)
	if leader, err := coord.NewElection(c.Node(0), "e").Leader(t.Context()); leader.Value != "next" {
		t.Errorf("got the leader %+v and %v, want the value next", leader, err)
	}
}

func TestRegistrationWithLease(t *testing.T) {
	t.Parallel()
	c, m := startHTTP(t, 1)
	b := m[0]
	b.grant(2, "")
	await := b.events("/v1/services?watch", "")
	await(`data: {"services":[]}`)
	const instance = `{"address":"10.0.0.1","port":80}`
	for _, lease := range []string{"1", "2", "2"} {
		b.expect("PUT /v1/services/web/a?lease="+lease, "", instance, 200, `"ttl_ms":3600000,"lease":"000000000000000`+lease)
	}
	if k, err := kv.Get(t.Context(), c.Node(0), servicekey.Ref{Service: "web", ID: "a"}.InstanceKey(), kv.Strong); k.Version != 2 {
		t.Errorf("got %+v and %v, want one write per lease", k, err)
	}
	await("10.0.0.1")
	b.expect("PUT /v1/services/web/a?lease=3", "", instance, 404, "LEASE_NOT_FOUND")
	b.expect("DELETE /v1/services/web/a?lease=1", "", "", 200, `"deregistered":false`)
	b.expect("PUT /v1/service-maintenance/web/a", "", "", 200, "")
	b.expect("PUT /v1/services/web/a?lease=2", "", instance, 200, `"disabled":true`)
	b.expect("PUT /v1/services/web/a?lease=2", "", `{"address":"10.0.0.1","port":80,"state":"down","disabled":true}`, 200, `"disabled":true`)
	for range 2 {
		b.expect("DELETE /v1/services/web/a?lease=2", requestID(1), "", 200, `"deregistered":true`)
	}
	await(`"instances":[]`)
}
