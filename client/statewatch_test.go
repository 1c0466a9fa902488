package client_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// follower yields the values of the keys that start with "a", after each change.
type follower func(context.Context, *client.Client) iter.Seq2[map[string]string, error]

func followConfig(ctx context.Context, c *client.Client) iter.Seq2[map[string]string, error] {
	return func(yield func(map[string]string, error) bool) {
		values := map[string]string{}
		for view, err := range config.Follow(ctx, c, "a") {
			for i := 0; err == nil && i < len(view.Changed); i++ {
				name := view.Changed[i]
				delete(values, "a"+name)
				if k, exists := view.Keys[name]; exists {
					values["a"+name] = string(k.Value)
				}
			}
			if !yield(values, err) {
				return
			}
		}
	}
}

func followEvents(where string) follower { return followFiltered(client.FilteredWatch{Where: where}) }

func followFiltered(w client.FilteredWatch) follower {
	w.Key, w.End, w.Initial = []byte("a"), []byte("b"), true
	return func(ctx context.Context, c *client.Client) iter.Seq2[map[string]string, error] {
		return func(yield func(map[string]string, error) bool) {
			values := map[string]string{}
			for b, err := range c.WatchFiltered(ctx, w) {
				for _, ev := range b.Events {
					values[string(ev.KV.Key)] = string(ev.KV.Value)
					if ev.Match == kv.MatchLeave {
						delete(values, string(ev.KV.Key))
					}
				}
				if !yield(values, err) {
					return
				}
			}
		}
	}
}

// following is a running follower.
type following struct {
	t    *testing.T
	next func() (map[string]string, error, bool)
}

// await reads changes until the state is want, such as "a1=x a2=y", or until the follower ends with
// an error.
func (f following) await(want string) error {
	f.t.Helper()
	for got := "nothing"; got != want; {
		values, err, ok := f.next()
		if err != nil {
			return err
		}
		if !ok {
			f.t.Fatalf("the follower remains silent with %q, want %q", got, want)
		}
		var pairs []string
		for _, key := range slices.Sorted(maps.Keys(values)) {
			pairs = append(pairs, key+"="+values[key])
		}
		got = strings.Join(pairs, " ")
	}
	return nil
}

func (f following) expect(want string) {
	f.t.Helper()
	if err := f.await(want); err != nil {
		f.t.Fatalf("got the error %v, want %q", err, want)
	}
}

// running waits for the state before, and then for a further change, which proves that the watch is
// open.
func (f following) running(s kv.KV, before string) {
	f.t.Helper()
	f.expect(before)
	write(f.t, s, "a9=on")
	f.expect(before + " a9=on")
}

// write executes puts of the form KEY=VALUE, and deletes the other keys. It returns the last
// revision.
func write(t *testing.T, s kv.KV, changes ...string) kv.Revision {
	t.Helper()
	var res kv.TxnResult
	for _, change := range changes {
		op := kv.Op{Kind: kv.OpDelete, Key: []byte(change)}
		if key, value, ok := strings.Cut(change, "="); ok {
			op = kv.Op{Kind: kv.OpPut, Key: []byte(key), Value: []byte(value)}
		}
		var err error
		if res, err = s.Txn(t.Context(), kv.Txn{Success: []kv.Op{op}}); err != nil {
			t.Fatal(err)
		}
	}
	return res.Revision
}

type startFollower func(client.Config) following

// TestFollowers tests each kind of follower against each event in the life of a cluster.
func TestFollowers(t *testing.T) {
	need.Long(t)
	followers := map[string]follower{"config": followConfig, "initial": followEvents(""), "where": followEvents(`raw != ""`)}
	events := map[string]func(*testing.T, startFollower){
		"lower revisions": followLowerRevisions, "another cluster": followAnotherCluster, "compaction": followCompaction,
		"killed member and no leader": followOutage, "expired token": followExpiredToken, "changed role": followChangedRole,
	}
	for event, test := range events {
		for name, follow := range followers {
			virtual.Subtest(t, event+"/"+name, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				test(t, func(cfg client.Config) following {
					next, stop := iter.Pull2(follow(ctx, open(t, cfg)))
					t.Cleanup(stop)
					return following{t, next}
				})
			})
		}
	}
}

// The new cluster has the same ID, and uses the revision of a1 for another value.
func followLowerRevisions(t *testing.T, start startFollower) {
	old, next := kvtest.NewModel(kv.Limits{}), kvtest.NewModel(kv.Limits{})
	oldAddr, stop := serve(t, old, server.Config{})
	nextAddr, _ := serve(t, next, server.Config{})
	write(t, old, "a1=old", "a2=old", "x=1", "x=2")
	write(t, next, "a1=new")
	f := start(client.Config{Endpoints: []string{oldAddr, nextAddr}})
	f.running(old, "a1=old a2=old")
	stop()
	f.running(next, "a1=new")
}

// The new cluster already has a higher revision, so only its ID shows the change.
func followAnotherCluster(t *testing.T, start startFollower) {
	old, next := concordtest.Start(t, 1).Node(0), concordtest.Start(t, 1).Node(0)
	oldAddr, stop := serveCluster(t, old, old, server.Config{})
	nextAddr, _ := serveCluster(t, next, next, server.Config{})
	write(t, old, "a1=old", "a2=old")
	write(t, next, "a1=new", "x=1", "x=2", "x=3", "x=4")
	f := start(client.Config{Endpoints: []string{oldAddr, nextAddr}})
	f.running(old, "a1=old a2=old")
	stop()
	f.running(next, "a1=new")
}

func followCompaction(t *testing.T, start startFollower) {
	m := kvtest.NewModel(kv.Limits{})
	addr, _ := serve(t, m, server.Config{})
	p := newProxy(t, addr)
	write(t, m, "a1=old", "a2=old")
	f := start(client.Config{Endpoints: []string{p.addr()}})
	f.running(m, "a1=old a2=old")
	p.setDown(true)
	if _, err := m.Compact(t.Context(), write(t, m, "a1=new", "a2", "a9", "x=1")); err != nil {
		t.Fatal(err)
	}
	p.setDown(false)
	f.running(m, "a1=new")
}

func followOutage(t *testing.T, start startFollower) {
	c := concordtest.Start(t, 3)
	var cfg client.Config
	var stops []func()
	for i := range 3 {
		addr, stop := serveCluster(t, c.Node(i), c.Node(i), server.Config{})
		cfg.Endpoints, stops = append(cfg.Endpoints, addr), append(stops, stop)
	}
	write(t, c.Node(c.Leader()), "a1=old")
	f := start(cfg)
	f.running(c.Node(c.Leader()), "a1=old")
	c.Kill(0)
	stops[0]()
	write(t, c.Node(c.Leader()), "a1=killed")
	f.expect("a1=killed a9=on")

	c.Partition([]int{1}, []int{2})
	for _, err := range c.Node(1).Watch(t.Context(), kv.WatchRequest{Key: []byte("a"), Start: 1, RequireLeader: true}) {
		if err != nil {
			wantErr(t, "watch of the isolated member", err, kv.ErrNoLeader)
		}
	}
	c.Heal()
	write(t, c.Node(c.Leader()), "a1=elected")
	f.expect("a1=elected a9=on")
}

func followExpiredToken(t *testing.T, start startFollower) {
	node, addr := withUsers(t, jwtConfig(t))
	p := newProxy(t, addr)
	write(t, node, "a1=old")
	f := start(client.Config{Endpoints: []string{p.addr()}, User: "alice", Password: "pass"})
	f.running(node, "a1=old")
	time.Sleep(3 * time.Second) // longer than the TTL of the token
	write(t, node, "a1=expired")
	f.expect("a1=expired a9=on")
	p.cut()
	write(t, node, "a1=reconnected")
	f.expect("a1=reconnected a9=on")
}

func followChangedRole(t *testing.T, start startFollower) {
	node, addr := withUsers(t, jwtConfig(t))
	write(t, node, "a1=old")
	f := start(client.Config{Endpoints: []string{addr}, User: "alice", Password: "pass"})
	f.running(node, "a1=old")
	must(t)(node.AddRole(t.Context(), "other"))
	write(t, node, "a1=new")
	f.expect("a1=new a9=on")
	must(t)(node.RevokeRole(t.Context(), "alice", "app"))
	wantErr(t, "after the loss of the role", f.await("no such state"), kv.ErrPermissionDenied)
}

// A watch without a copy of the keys cannot continue in another cluster, and must say so.
func TestWatchReportsReplacedCluster(t *testing.T) {
	t.Parallel()
	old := kvtest.NewModel(kv.Limits{})
	oldAddr, stop := serve(t, old, server.Config{})
	nextAddr, _ := serve(t, kvtest.NewModel(kv.Limits{}), server.Config{})
	write(t, old, "a=1", "a=2")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var last error
	for _, last = range open(t, client.Config{Endpoints: []string{oldAddr, nextAddr}}).Watch(ctx, kv.WatchRequest{Key: []byte("a")}) {
		stop()
	}
	if !errors.Is(last, kv.ErrCompacted) || !strings.Contains(fmt.Sprint(last), "restored or created again") {
		t.Errorf("the watch has ended with %v, want an error about the new cluster", last)
	}
}
