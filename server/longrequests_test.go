package server_test

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/certstest"
)

// longRequests is a server with authentication on, and a client with the certificate of alice.
type longRequests struct {
	t    *testing.T
	node *concord.Node
	web  *http.Client
	base string
}

func newLongRequests(t *testing.T) *longRequests {
	node, err := concord.Open(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Close() })
	addPasswordlessUsers(t, t.Context(), node)
	cert, pool := certstest.New(t, "test")
	clients := x509.NewCertPool()
	alice := certificateFor(t, "alice", clients)
	secure := &tls.Config{Certificates: []tls.Certificate{cert}, ClientAuth: tls.VerifyClientCertIfGiven, ClientCAs: clients}
	addrs, stop := start(t, node, node, server.Config{Addrs: []string{"127.0.0.1:0"}, TLS: secure})
	t.Cleanup(func() { stop() })
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool, Certificates: []tls.Certificate{alice}}, DisableKeepAlives: true}
	l := &longRequests{t, node, &http.Client{Transport: transport, Timeout: time.Minute}, "https://" + addrs[0].String()}
	l.must(node.GrantRole(t.Context(), "alice", "root"))
	return l
}

func (l *longRequests) must(_ any, err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

// A user with a certificate who waits for a lock must receive it, although another role was added
// meanwhile.
func TestLockWaitSurvivesRoleChange(t *testing.T) {
	t.Parallel()
	l, ctx := newLongRequests(t), t.Context()
	held, err := coord.Acquire(ctx, l.node, "l")
	l.must(nil, err)
	result := make(chan string, 1)
	go func() {
		resp, err := l.web.Post(l.base+"/v1/locks/l?wait=1m", "", nil)
		if err != nil {
			result <- err.Error()
			return
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		result <- resp.Status + " " + string(text)
	}()
	for waiting := false; !waiting && len(result) == 0; time.Sleep(time.Millisecond) {
		res, err := l.node.Range(ctx, kv.Range{Key: []byte("l/"), End: []byte("l0")})
		l.must(nil, err)
		waiting = len(res.KVs) == 2
	}
	l.must(l.node.AddRole(ctx, "other"))
	l.must(nil, held.Release(ctx))
	if got := <-result; !strings.HasPrefix(got, "200 ") {
		t.Errorf("the waiting client received %s, want the lock", got)
	}
}

// The event stream of a service must continue after an unrelated change of roles, and end when its
// user loses the permission.
func TestServiceEventsSurviveRoleChange(t *testing.T) {
	t.Parallel()
	l, ctx := newLongRequests(t), t.Context()
	resp, err := l.web.Get(l.base + "/v1/services/web?watch")
	l.must(nil, err)
	defer resp.Body.Close()
	events := bufio.NewScanner(resp.Body)
	expect := func(want string) {
		t.Helper()
		for events.Scan() && !strings.HasPrefix(events.Text(), "data: ") {
		}
		if !strings.Contains(events.Text(), want) {
			t.Fatalf("got the event %q, want %q", events.Text(), want)
		}
	}
	register := func(address string) {
		l.must(service.Put(ctx, l.node, service.Instance{Service: "web", ID: "a", Address: address, Port: 80}, time.Hour))
	}
	expect(`"instances":[]`)
	l.must(l.node.AddRole(ctx, "other"))
	register("10.0.0.1")
	expect("10.0.0.1")
	l.must(l.node.RevokeRole(ctx, "alice", "root"))
	register("10.0.0.2")
	expect(kv.ErrPermissionDenied.Message)
}
