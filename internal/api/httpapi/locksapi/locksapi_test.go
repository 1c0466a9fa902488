package locksapi_test

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/need"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// member is a member with a server.
type member struct {
	t    *testing.T
	node *concord.Node
	base string
	http *http.Client
	stop func()

	blocked *atomic.Bool // see kv.Status.Blocked
}

type blockable struct {
	*concord.Node
	blocked *atomic.Bool
}

func (b blockable) Status() kv.Status {
	s := b.Node.Status()
	s.Blocked = b.blocked.Load()
	return s
}

func start(t *testing.T) *member {
	t.Helper()
	node, err := concord.Open(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Close() })
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	blocked := new(atomic.Bool)
	s, err := server.New(node, blockable{node, blocked}, server.Config{Listeners: []net.Listener{l}, Drain: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	transport := new(http.Transport)
	m := &member{t: t, node: node, base: "http://" + l.Addr().String(), http: &http.Client{Transport: transport}, blocked: blocked}
	m.stop = func() {
		transport.CloseIdleConnections()
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		done <- nil // stop can be called again
	}
	t.Cleanup(m.stop)
	return m
}

// response contains the fields of all responses.
type response struct {
	status   int
	text     string
	Name     string
	Key      string
	Token    kv.Revision
	Lease    string
	TTL      int64 `json:"ttl_ms"`
	Released bool
	Locks    []struct {
		Name, Lease, Address, Process string
		Held                          bool
	}
}

// send sends a request, which contains the method, the path and the query.
func (m *member) send(ctx context.Context, request string) (out response, err error) {
	method, target, _ := strings.Cut(request, " ")
	r, err := http.NewRequestWithContext(ctx, method, m.base+target, nil)
	if err != nil {
		return out, err
	}
	resp, err := m.http.Do(r)
	if err != nil {
		return out, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil {
		err = json.Unmarshal(text, &out)
	}
	out.status, out.text = resp.StatusCode, string(text)
	return out, err
}

// want sends a request and checks the status and a part of the body.
func (m *member) want(request string, status int, part string) response {
	m.t.Helper()
	out, err := m.send(m.t.Context(), request)
	if err != nil || out.status != status || !strings.Contains(out.text, part) {
		m.t.Errorf("%s: got %d %s (%v), want %d with %q", request, out.status, out.text, err, status, part)
	}
	return out
}

// TestLock acquires, renews and releases a lock, which excludes the clients of package coord.
func TestLock(t *testing.T) {
	m := start(t)
	held := m.want("POST /v1/locks/a/b?ttl=20s&owner=worker", 200, `"key":"a/b/`)
	if held.Name != "a/b" || held.TTL != 20_000 || held.Key != "a/b/"+strings.TrimLeft(held.Lease, "0") {
		t.Errorf("got %+v, want the lock a/b for 20 s", held)
	}
	if k, err := m.node.Get(t.Context(), held.Key, 0); err != nil || k.CreateRevision != held.Token {
		t.Errorf("got the key %+v and %v, want the create revision %d", k, err, held.Token)
	}
	if _, err := coord.Acquire(t.Context(), m.node, "a/b", coord.Try()); kv.CodeOf(err) != kv.FailedPrecondition {
		t.Errorf("coord.Acquire: got %v, want %v", err, coord.ErrHeld)
	}
	m.want("POST /v1/locks/a/b", 409, "wait=30s waits for the lock")
	m.want("POST /v1/locks/a/b?wait=10ms", 409, "not acquired within 10ms")
	for _, request := range []string{"GET /v1/locks", "GET /v1/locks?prefix=a", "GET /v1/locks/a/b"} {
		all := m.want(request, 200, `"mode":"exclusive"`).Locks
		if len(all) != 1 || !all[0].Held || all[0].Lease != held.Lease || all[0].Process != "worker" || all[0].Address != "127.0.0.1" {
			t.Errorf("%s: got %+v, want the lease %s, the process worker and the address 127.0.0.1", request, all, held.Lease)
		}
	}
	m.want("GET /v1/locks/a", 200, `{"locks":[]}`)
	if renewed := m.want("PUT /v1/locks/a/b?lease="+held.Lease, 200, ""); renewed.Token != held.Token || renewed.TTL != held.TTL {
		t.Errorf("got %+v after the renewal, want %+v", renewed, held)
	}
	m.want("DELETE /v1/locks/a?lease="+held.Lease, 409, "the lock is lost")
	m.want("DELETE /v1/locks/a/b?lease="+held.Lease, 200, `"released":true`)
	m.want("PUT /v1/locks/a/b?lease="+held.Lease, 409, "acquire it again")
	if next := m.want("POST /v1/locks/a/b?slots=2", 200, ""); next.Token <= held.Token {
		t.Errorf("got the token %d, want a token above %d", next.Token, held.Token)
	}
	m.want("POST /v1/locks/a/b?slots=2", 200, "")
	m.want("POST /v1/locks/a/b?slots=2", 409, "")
	m.want("POST /v1/locks/s?shared", 200, "")
	m.want("POST /v1/locks/s?shared", 200, "")
}

// TestWait checks that waiting clients acquire a lock in their order, and that a client that
// disconnects loses its place.
func TestWait(t *testing.T) {
	m := start(t)
	first := m.want("POST /v1/locks/a", 200, "")
	ctx, disconnect := context.WithCancel(t.Context())
	disconnected, acquired := make(chan error, 1), make(chan response, 1)
	go func() {
		_, err := m.send(ctx, "POST /v1/locks/a?wait=1m")
		disconnected <- err
	}()
	m.awaitClients(2)
	go func() {
		r, _ := m.send(t.Context(), "POST /v1/locks/a?wait=1m")
		acquired <- r
	}()
	m.awaitClients(3)
	disconnect()
	if err := <-disconnected; err == nil {
		t.Error("the request of the disconnected client was successful")
	}
	m.awaitClients(2)
	m.want("DELETE /v1/locks/a?lease="+first.Lease, 200, "")
	if r := <-acquired; r.status != 200 || r.Token <= first.Token {
		t.Errorf("got %+v, want the lock with a token above %d", r, first.Token)
	}
}

// A short time to wait is no error of the store, although the store needs more time to create a
// lease.
func TestShortWait(t *testing.T) {
	m := start(t)
	m.want("POST /v1/locks/a", 200, "")
	for range 20 {
		m.want("POST /v1/locks/a?wait=1ms", 409, "not acquired within 1ms")
	}
}

// awaitClients waits until n clients hold the lock a or wait for it.
func (m *member) awaitClients(n int) {
	m.t.Helper()
	for end := time.Now().Add(time.Minute); ; {
		all, err := coord.List(m.t.Context(), m.node, "a")
		if err != nil {
			m.t.Fatal(err)
		}
		if len(all) == n {
			return
		}
		if time.Now().After(end) {
			m.t.Fatalf("got the clients %+v, want %d clients", all, n)
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// TestStop checks that a waiting client does not delay the end of the server.
func TestStop(t *testing.T) {
	m := start(t)
	m.want("POST /v1/locks/a", 200, "")
	ended := make(chan response, 1)
	go func() {
		r, _ := m.send(context.Background(), "POST /v1/locks/a?wait=1h")
		ended <- r
	}()
	m.awaitClients(2)
	m.stop()
	if r := <-ended; r.status != http.StatusServiceUnavailable {
		t.Errorf("got %d %s, want status 503", r.status, r.text)
	}
}

// A member that applies no entries would never notice the release of the lock.
func TestBlockedMemberEndsWait(t *testing.T) {
	need.Long(t)
	t.Parallel()
	m := start(t)
	m.want("POST /v1/locks/a?ttl=1m", 200, "")
	m.blocked.Store(true)
	m.want("POST /v1/locks/a?wait=20s", http.StatusServiceUnavailable, "cannot follow the leader")
}

func TestInvalidRequests(t *testing.T) {
	m := start(t)
	for request, want := range map[string]string{
		"POST /v1/locks/":                                    "the name of the lock is empty",
		"POST /v1/locks/%ff":                                 "not valid UTF-8",
		"POST /v1/locks/a?ttl=10ms":                          "ttl=30s",
		"POST /v1/locks/a?ttl=x":                             "ttl=30s",
		"POST /v1/locks/a?wait=2h":                           "longer than 1h0m0s",
		"POST /v1/locks/a?slots=0":                           "slots=3",
		"POST /v1/locks/a?slots=2&shared":                    "cannot be combined",
		"POST /v1/locks/a?leas=7":                            "unknown parameter",
		"POST /v1/locks/a?owner=" + strings.Repeat("x", 300): "longer than 256 bytes",
		"POST /v1/locks/" + strings.Repeat("x", 5000):        "key is too large",
		"POST /v1/locks/a?owner=%ff":                         "not valid UTF-8",
		"PUT /v1/locks/a":                                    "the parameter lease is missing",
		"PUT /v1/locks/a?lease=x":                            "not a lease ID",
		"DELETE /v1/locks/a?lease=-1":                        "not a lease ID",
		"GET /v1/locks/":                                     "GET /v1/locks lists all locks",
	} {
		m.want(request, 400, want)
	}
	// The lock would have the default TTL, which is shorter than the client expects.
	resp, err := m.http.Post(m.base+"/v1/locks/a", "application/json", strings.NewReader(`{"ttl":"1m"}`))
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	if resp.StatusCode != http.StatusBadRequest {
		t.Errorf("options in the body: got %s, want 400", resp.Status)
	}
	m.want("GET /v1/locks", 200, `{"locks":[]}`)
}

// The key of a waiting client must expire soon unless its member refreshes it. The key of a holder
// must not.
func TestWaiterWithLongLease(t *testing.T) {
	need.Long(t)
	m := start(t)
	first := m.want("POST /v1/locks/a?ttl=10m", 200, "")
	acquired := make(chan response, 1)
	go func() {
		r, _ := m.send(t.Context(), "POST /v1/locks/a?ttl=10m&wait=1m&owner=me")
		acquired <- r
	}()
	m.awaitClients(2)
	waiter := m.want("GET /v1/locks/a", 200, `"process":"me"`).Locks[1]
	key := "a/" + strings.TrimLeft(waiter.Lease, "0")
	read := func() (kv.KeyValue, kv.Time) {
		res, err := m.node.Range(t.Context(), kv.Range{Key: []byte(key)})
		if err != nil || len(res.KVs) != 1 {
			t.Fatalf("got %v and %v, want the key %s", res.KVs, err, key)
		}
		return res.KVs[0], res.Time
	}
	waiting, now := read()
	if waiting.Expires == 0 || waiting.Expires.Sub(now) > 10*time.Second {
		t.Fatalf("the key of the waiter expires at %d, want at most 10 s after %d", waiting.Expires, now)
	}
	for k := waiting; k.Expires == waiting.Expires; k, _ = read() { // ends at the latest when the key expires
		time.Sleep(20 * time.Millisecond)
	}
	m.want("DELETE /v1/locks/a?lease="+first.Lease, 200, "")
	if r := <-acquired; r.status != 200 || r.Token != waiting.CreateRevision || r.TTL != 600_000 {
		t.Errorf("got %+v, want the token %d and a TTL of 10 minutes", r, waiting.CreateRevision)
	}
	if held, _ := read(); held.Expires != 0 || held.Lease != waiting.Lease {
		t.Errorf("the holder has the key %+v, want the lease %v and no TTL", held, waiting.Lease)
	}
}
