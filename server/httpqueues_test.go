package server_test

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

func TestJobOnSeveralMembers(t *testing.T) { virtual.Run(t, testJobOnSeveralMembers) }

func testJobOnSeveralMembers(t *testing.T) {
	_, m := startHTTP(t, 3)
	b, seq := m[0], 0
	b.grant(5, "")
	onAll := func(request, body string) {
		t.Helper()
		seq++
		for _, member := range m {
			member.expect(request, requestID(seq), body, 200, `"queue":"a/q"`)
		}
	}
	retry := func(state string) {
		t.Helper()
		b.expect("GET /v1/queues", "", "", 200, `"`+state+`":1`)
		jobs := resultOf[wire.Jobs](b, "GET /v1/queues/a/q?state="+state, "").Jobs
		if len(jobs) != 1 || jobs[0].Reason != "broken" {
			t.Fatalf("got %+v, want one %s job with its reason", jobs, state)
		}
		onAll("POST /v1/failed-jobs/a/q?entry="+jobs[0].Entry, "")
		b.expect("POST /v1/failed-jobs/a/q?entry="+jobs[0].Entry, "", "", 409, "JOB_NOT_FAILED")
	}
	const claims, add = " /v1/queue-claims/a/q?lease=", "POST /v1/queues/a/q?id=x-1/~2D"
	b.expect("POST"+claims+"1&wait=1ms", "", "", 200, "{}")
	onAll(add, `{"data_base64":"/w=="}`)
	first := textOf(b.expect("POST"+claims+"1", "", "", 200, `"id":"x-1/~2D","data_base64":"/w==","attempt":1`))
	m[1].expect("POST"+claims+"1", "", "", 200, first)
	m[2].expect("PUT"+claims+"1", "", "", 200, "")
	b.expect("GET /v1/queues", "", "", 200, `[{"name":"a/q","waiting":0,"running":1,"delayed":0,"dead":0}]`)
	b.expect("GET /v1/locks", "", "", 200, `{"locks":[]}`)
	b.expect("DELETE"+claims+"2", requestID(50), "", 409, "LOCK_LOST")
	onAll("PATCH"+claims+"1&interrupted", "")
	b.expect("POST"+claims+"1", "", "", 409, "LOCK_LOST")
	b.expect("POST"+claims+"2", "", "", 200, `"attempt":1`)
	onAll("PATCH"+claims+"2&retry-delay=1h", `{"reason":"broken"}`)
	b.expect("POST"+claims+"3", "", "", 200, "{}")
	retry("delayed")
	b.expect("POST"+claims+"3", "", "", 200, `"attempt":2`)
	onAll("PATCH"+claims+"3&max-attempts=2", `{"reason":"broken"}`)
	retry("dead")
	b.expect("POST"+claims+"4", "", "", 200, `"id":"x-1/~2D","data_base64":"/w==","attempt":1`)
	onAll("PATCH"+claims+"4&retry-delay=0", "")
	fence := "Concord-Fence: " + resultOf[wire.Claim](b, "POST"+claims+"5", "").Job.Fence
	b.expect("PUT /v1/keys/result", fence, "", 201, "")
	onAll("DELETE"+claims+"5", "")
	b.expect("PUT /v1/keys/result", fence, "", 409, "LOCK_LOST")
	b.expect(add, "", `{"data":""}`, 200, `"added":false`)
	for _, query := range []string{"id=", "id=a%0Ab", "id=a&remember=0", "remember=1h", "id=" + strings.Repeat("x", 201)} {
		b.expect("POST /v1/queues/a/q?"+query, "", `{"data":""}`, 400, "")
	}
	b.expect("GET /v1/queues", "", "", 200, `{"queues":[]}`)
}

func TestCrashedWorkerAndPagesOfJobs(t *testing.T) {
	t.Parallel()
	c, m := startHTTP(t, 1)
	b := m[0]
	b.grant(3, "")
	for _, id := range []string{"a", "b", "c", "d"} {
		b.expect("POST /v1/queues/q?id="+id, "", `{"data":"äö"}`, 200, "")
	}
	for i, id := range []string{"a", "b", "c"} {
		b.expect(fmt.Sprint("POST /v1/queue-claims/q?max-attempts=1&lease=", i+1), "", "", 200, `"id":"`+id+`"`)
		b.expect(fmt.Sprint("DELETE /v1/leases/", i+1), "", "", 200, "")
	}
	j, err := coord.NewQueue(c.Node(0), "q").Next(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer j.Lock().Lease().Close(t.Context())
	var listed []string
	var page wire.Jobs
	for after := ""; after != "&start-after="; after = "&start-after=" + url.QueryEscape(page.Next) {
		page = resultOf[wire.Jobs](b, "GET /v1/queues/q?limit=1&data-bytes=3"+after, "")
		for _, j := range page.Jobs {
			listed = append(listed, fmt.Sprintf("%s %s %s %d", j.ID, j.State, *j.Data, j.Size))
		}
	}
	if want := []string{"c running ä 4", "d waiting ä 4", "a dead ä 4", "b dead ä 4"}; !slices.Equal(listed, want) {
		t.Fatalf("got %q, want %q", listed, want)
	}
	for range 2 {
		b.expect("DELETE /v1/failed-jobs/q?entry="+page.Jobs[0].Entry, requestID(1), "", 200, "")
	}
	b.expect("GET /v1/queues?prefix=q/", "", "", 200, `"waiting":1,"running":1,"delayed":0,"dead":1`)
}

// Each lease sends three copies of its request, and must receive one job.
func TestConcurrentClaims(t *testing.T) {
	t.Parallel()
	c, m := startHTTP(t, 1)
	const workers = 8
	m[0].grant(workers, "")
	var requests sync.WaitGroup
	received := make([]string, 3*workers)
	for i := range received {
		requests.Go(func() {
			if j := resultOf[wire.Claim](m[0], fmt.Sprint("POST /v1/queue-claims/q?wait=1m&lease=", 1+i/3), "").Job; j != nil {
				received[i] = j.ID
			}
		})
	}
	for range 2 * workers {
		if _, err := coord.NewQueue(c.Node(0), "q").Add(t.Context(), nil); err != nil {
			t.Error(err)
		}
	}
	requests.Wait()
	if len(slices.Compact(slices.Clone(received))) != workers || slices.Contains(received, "") {
		t.Errorf("got %q, want each job three times", received)
	}
	m[0].expect("GET /v1/queues", "", "", 200, `"waiting":8,"running":8`)
}

func TestQueuePermissions(t *testing.T) {
	t.Parallel()
	node, b, _ := startWithUsers(t)
	token := kv.NewSecretToken()
	id, _ := kv.ParseSecretToken(token)
	read := []kv.Permission{{Key: []byte("app/"), End: []byte("app0")}}
	if _, _, err := node.CreateToken(t.Context(), kv.NewAccessToken{ID: id, Name: "reader", Permissions: read}); err != nil {
		t.Fatal(err)
	}
	b.expect("POST /v1/login", withCookie, `{"user":"alice","password":"pw-alice"}`, 200, "")
	b.grant(1, withCookie)
	denied := func(request, body string) {
		t.Helper()
		b.expect(request, "Authorization: "+token, body, 403, `"outcome":"none"`)
	}
	onlyWriter := func(request, body string) {
		t.Helper()
		denied(request, body)
		b.expect(request, withCookie, body, 200, "")
	}
	onlyWriter("POST /v1/queues/app?id=a", `{"data":""}`)
	onlyWriter("POST /v1/queue-claims/app?lease=1", "")
	onlyWriter("PUT /v1/queue-claims/app?lease=1", "")
	denied("DELETE /v1/queue-claims/app?lease=1", "")
	onlyWriter("PATCH /v1/queue-claims/app?lease=1&max-attempts=1", "")
	entry := resultOf[wire.Jobs](b, "GET /v1/queues/app", "Authorization: "+token).Jobs[0].Entry
	denied("POST /v1/failed-jobs/app?entry="+entry, "")
	onlyWriter("DELETE /v1/failed-jobs/app?entry="+entry, "")
}

// A worker stops while its claim is still on the way.
func TestInterruptionOvertakesClaim(t *testing.T) {
	t.Parallel()
	_, m := startHTTP(t, 1)
	b := m[0]
	b.grant(2, "")
	b.expect("POST /v1/queues/q", "", `{"data":""}`, 200, "")
	for range 2 {
		b.expect("PATCH /v1/queue-claims/q?lease=1&interrupted", requestID(1), "", 409, "LOCK_LOST")
	}
	b.expect("POST /v1/queue-claims/q?lease=1", "", "", 409, "LOCK_LOST")
	b.expect("POST /v1/queue-claims/q?lease=2", "", "", 200, `"attempt":1`)
}

// writeCounter counts the transactions that change keys. Each takes a while, as on a real disk.
type writeCounter struct {
	kv.Store
	writes atomic.Int64
}

func (s *writeCounter) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if !t.ReadOnly() {
		s.writes.Add(1)
		time.Sleep(5 * time.Millisecond)
	}
	return s.Store.Txn(ctx, t)
}

func TestSimultaneousClaimsNeedOneWriteEach(t *testing.T) {
	for _, workers := range []int{10, 100} {
		virtual.Subtest(t, fmt.Sprint(workers), func(t *testing.T) {
			node := concordtest.Start(t, 1).Node(0)
			store := &writeCounter{Store: node}
			addrs, _ := start(t, store, node, server.Config{})
			b := newBrowser(t, addrs[0].String())
			for range workers {
				b.expect("POST /v1/queues/q", "", `{"data":"x"}`, 200, "")
			}
			b.grant(workers, "")
			store.writes.Store(0)
			var claims sync.WaitGroup
			for i := range workers {
				claims.Go(func() { b.expect(fmt.Sprintf("POST /v1/queue-claims/q?lease=%x", i+1), "", "", 200, `"data":"x"`) })
				time.Sleep(time.Microsecond) // the listener has a short backlog
			}
			claims.Wait()
			if n := store.writes.Load(); n != int64(workers) {
				t.Errorf("%d writes for %d claims", n, workers)
			}
		})
	}
}
