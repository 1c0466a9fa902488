package client_test

import (
	"cmp"
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/slowdns"
	"github.com/concord-kv/concord/test/harness/virtual"
)

func TestMain(m *testing.M) {
	slowdns.Install()
	goleak.VerifyTestMain(m)
}

// singleMember is a cluster of one member that is always the leader.
type singleMember struct {
	kv.Cluster
	store kv.Store
	id    kv.MemberID
}

func (l singleMember) Status() kv.Status {
	res, err := l.store.Range(context.Background(), kv.Range{Key: []byte("a"), Level: kv.Eventual})
	if err != nil && !errors.Is(err, kv.ErrClosed) { // a health check can outlive its test
		panic(err)
	}
	return kv.Status{
		Cluster: 1, Member: l.id, Leader: l.id, Role: kv.LeaderRole, Term: 1,
		Revision: res.Revision, Time: res.Time, Version: "1.2.3", Hash: 42, Keys: 7,
	}
}

func (l singleMember) Members(context.Context) ([]kv.Member, error) {
	return []kv.Member{{ID: l.id, Name: "n", PeerAddrs: []string{"127.0.0.1:1"}, ClientAddrs: []string{"127.0.0.1:2"}}}, nil
}

func listenAt(t testing.TB, addr string) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// serve serves a store until the test ends or stop is called. It returns the address.
func serve(t testing.TB, store kv.Store, cfg server.Config) (addr string, stop func()) {
	t.Helper()
	return serveCluster(t, store, singleMember{store: store, id: 1}, cfg)
}

func serveCluster(t testing.TB, store kv.Store, cluster kv.Cluster, cfg server.Config) (addr string, stop func()) {
	t.Helper()
	s, stop := startServer(t, store, cluster, cfg)
	return s.Addrs()[0].String(), stop
}

func startServer(t testing.TB, store kv.Store, cluster kv.Cluster, cfg server.Config) (_ *server.Server, stop func()) {
	t.Helper()
	if cfg.Listeners == nil {
		cfg.Listeners = []net.Listener{virtual.Listen(t)}
	}
	cfg.Drain = cmp.Or(cfg.Drain, 200*time.Millisecond)
	s, err := server.New(store, cluster, cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	stopped := false
	stop = func() {
		if stopped {
			return
		}
		stopped = true
		cancel()
		if err := <-done; err != nil {
			t.Errorf("server.Run: %v", err)
		}
	}
	t.Cleanup(stop)
	return s, stop
}

func open(t testing.TB, cfg client.Config) *client.Client {
	t.Helper()
	if cfg.User != "" && cfg.Timeout == 0 {
		cfg.Timeout = time.Minute // on a busy machine, the hash of a password can take longer than the default
	}
	c, err := client.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Errorf("close the client: %v", err)
		}
	})
	return c
}

// shortTimeout is only for tests in virtual time. In real time, it could expire before the expected
// error occurs.
const shortTimeout = 300 * time.Millisecond

// The client with a server must behave like every other store.
func TestStore(t *testing.T) {
	t.Parallel()
	models := map[kv.Store]*kvtest.Model{}
	kvtest.Run(t, func(t *testing.T) kv.Store {
		m := kvtest.NewModel(kv.Limits{})
		addr, _ := serve(t, m, server.Config{})
		c := open(t, client.Config{Endpoints: []string{addr}})
		models[c] = m
		return c
	}, kvtest.Options{Advance: func(s kv.Store, d time.Duration) { models[s].Advance(d) }})
}
