package client_test

import (
	"context"
	"crypto/tls"
	"errors"
	"iter"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/certstest"
	"github.com/concord-kv/concord/test/harness/loopback"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
	"github.com/concord-kv/concord/test/harness/slowdns"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// listedMember is a member of a cluster whose members advertise addrs.
type listedMember struct {
	singleMember
	cluster kv.ClusterID
	addrs   []string
	lists   *atomic.Int64
}

func (m listedMember) Status() kv.Status {
	s := m.singleMember.Status()
	s.Cluster = m.cluster
	return s
}

func (m listedMember) Members(context.Context) (all []kv.Member, _ error) {
	m.lists.Add(1)
	for i, addr := range m.addrs {
		all = append(all, kv.Member{ID: kv.MemberID(i + 1), Name: addr, ClientAddrs: []string{addr}})
	}
	return all, nil
}

func storeWith(t *testing.T, keysAndValues ...string) kv.Store {
	s := kvtest.NewModel(kv.Limits{})
	for i := 0; i < len(keysAndValues); i += 2 {
		if _, err := kv.Put(t.Context(), s, keysAndValues[i], keysAndValues[i+1]); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

func TestLearnMembers(t *testing.T) {
	need.Long(t)
	t.Parallel()
	cert, pool := certstest.New(t, "test")
	for name, c := range map[string]struct {
		useTLS, proxied, foreign, takenOver bool
		learns                              bool
	}{
		"direct": {learns: true}, "TLS": {useTLS: true, learns: true}, "behind a proxy": {proxied: true},
		"another cluster at the address": {foreign: true}, "another cluster takes the address": {takenOver: true, learns: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			first, second := listenAt(t, loopback.For(t)), listenAt(t, loopback.For(t))
			addrs, lists := []string{first.Addr().String(), second.Addr().String()}, new(atomic.Int64)
			cfg := client.Config{Endpoints: []string{addrs[0]}, LearnMembers: true, DialTimeout: time.Minute}
			var secure *tls.Config
			if c.useTLS {
				secure, cfg.TLS = &tls.Config{Certificates: []tls.Certificate{cert}}, &tls.Config{RootCAs: pool}
			}
			if c.proxied {
				addrs[0] = "127.0.0.1:1"
			}
			start := func(l net.Listener, cluster kv.ClusterID, id kv.MemberID) (stop func()) {
				s := storeWith(t, "k", "v")
				_, stop = serveCluster(t, s, listedMember{singleMember{store: s, id: id}, cluster, addrs, lists},
					server.Config{Listeners: []net.Listener{l}, TLS: secure})
				return stop
			}
			stopFirst, stopSecond := start(first, 1, 1), start(second, map[bool]kv.ClusterID{false: 1, true: 2}[c.foreign], 2)
			cl := open(t, cfg)
			if c.learns {
				onlyHTTP := open(t, cfg)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				if _, err := onlyHTTP.RequestLimits(ctx); err != nil || len(onlyHTTP.LearnedEndpoints(ctx)) != 1 {
					t.Errorf("a client that uses only HTTP has not learned the second member; error %v", err)
				}
			}
			read := func(timeout time.Duration) error {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				_, err := cl.Range(ctx, kv.Range{Key: []byte("k")})
				return err
			}
			if err := read(time.Minute); err != nil {
				t.Fatal(err)
			}
			if got := cl.LearnedEndpoints(t.Context()); (len(got) == 1) != c.learns {
				t.Errorf("got the learned endpoints %q, want the second member: %t", got, c.learns)
			}
			poll.Until(t, "the client has examined the members", func() bool {
				_, err := cl.Status(t.Context(), map[bool]string{false: "http://", true: "https://"}[c.useTLS]+addrs[1])
				return err == nil || c.proxied && lists.Load() > 0 || c.foreign && lists.Load() > 1
			})
			if c.takenOver {
				stopSecond()
				start(listenAt(t, addrs[1]), 2, 2)
			}
			stopFirst()
			if c.learns && !c.takenOver {
				if err := read(time.Minute); err != nil {
					t.Errorf("read after the loss of the endpoint: %v", err)
				}
			} else if err := read(time.Second); err == nil {
				t.Error("the client has used an address that it must not use")
			}
		})
	}
}

func TestMemberIsLearnedAlthoughEachLookupOutlastsADial(t *testing.T) {
	t.Parallel()
	listeners := []net.Listener{listenAt(t, loopback.For(t)), listenAt(t, loopback.For(t))}
	_, port, _ := net.SplitHostPort(listeners[1].Addr().String())
	addrs := []string{listeners[0].Addr().String(), net.JoinHostPort(slowdns.Host, port)}
	for i, l := range listeners {
		s := storeWith(t)
		member := listedMember{singleMember{store: s, id: kv.MemberID(i + 1)}, 1, addrs, new(atomic.Int64)}
		serveCluster(t, s, member, server.Config{Listeners: []net.Listener{l}})
	}
	cl := open(t, client.Config{Endpoints: addrs[:1], LearnMembers: true, DialTimeout: 2 * time.Second})
	poll.Until(t, "the client knows the second member", func() bool {
		_, err := cl.Range(t.Context(), kv.Range{Key: []byte("k")})
		return err == nil && len(cl.LearnedEndpoints(t.Context())) == 1
	})
}

// The new cluster has the same ID, and higher revisions than the watch. Only the values show that
// it is another one.
func TestStateWatchAfterReplacement(t *testing.T) {
	t.Parallel()
	addr, stop := serve(t, storeWith(t, "p/a", "old", "p/b", "same"), server.Config{})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	w := client.FilteredWatch{WatchRequest: kv.WatchRequest{Key: []byte("p/"), End: []byte("p0"), PrevKV: true}, Initial: true}
	next, end := iter.Pull2(open(t, client.Config{Endpoints: []string{addr}}).WatchFiltered(ctx, w))
	defer end()
	for b, err, _ := next(); err != nil || b.More; b, err, _ = next() {
		if err != nil {
			t.Fatal(err)
		}
	}
	stop()
	serve(t, storeWith(t, "p/a", "new", "p/b", "same", "x", "1", "x", "2"), server.Config{Listeners: []net.Listener{listenAt(t, addr)}})
	b, err, _ := next()
	if err != nil || len(b.Events) != 1 || string(b.Events[0].KV.Value) != "new" || b.Events[0].Prev == nil || string(b.Events[0].Prev.Value) != "old" {
		t.Errorf("got %+v and %v, want the change of p/a from old to new", b, err)
	}
}

type silentReads struct{ kv.Store }

func (silentReads) Range(ctx context.Context, _ kv.Range) (kv.RangeResult, error) {
	<-ctx.Done()
	return kv.RangeResult{}, ctx.Err()
}

func TestTimeoutOfReadMentionsNoChange(t *testing.T) {
	virtual.Run(t, testTimeoutOfReadMentionsNoChange)
}

func testTimeoutOfReadMentionsNoChange(t *testing.T) {
	s := storeWith(t)
	addr, _ := serveCluster(t, silentReads{s}, singleMember{store: s, id: 1}, server.Config{})
	_, err := open(t, client.Config{Endpoints: []string{addr}, Timeout: shortTimeout}).Range(t.Context(), kv.Range{Key: []byte("k")})
	if !errors.Is(err, kv.ErrTimeout) || strings.Contains(err.Error(), "change") {
		t.Errorf("want a timeout without a change: %v", err)
	}
}
