package client_test

import (
	"context"
	"iter"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// A watch that has missed nothing must survive a reconnection, however long its keys were quiet. It
// yields no progress notification that its caller has not asked for.
func TestQuietWatchSurvivesReconnection(t *testing.T) {
	for name, options := range map[string]func(*kv.WatchRequest){
		"default":        func(*kv.WatchRequest) {},
		"rare progress":  func(w *kv.WatchRequest) { w.Progress = time.Hour },
		"unused channel": func(w *kv.WatchRequest) { w.ProgressRequests = make(chan struct{}) },
	} {
		virtual.Subtest(t, name, func(t *testing.T) {
			m := kvtest.NewModel(kv.Limits{})
			addr, _ := serve(t, m, server.Config{})
			p := newProxy(t, addr)
			c := open(t, client.Config{Endpoints: []string{p.addr()}})
			w := kv.WatchRequest{Key: []byte("quiet")}
			options(&w)
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			next, stop := iter.Pull2(c.Watch(ctx, w))
			defer stop()
			next()
			last := write(t, m, "other=1", "other=2", "other=3")
			time.AfterFunc(35*time.Second, func() { // stands for the retention
				p.setDown(true)
				must(t)(m.Compact(ctx, last))
				write(t, m, "quiet=x")
				p.setDown(false)
			})
			if b, err, _ := next(); len(b.Events) != 1 || b.Revision != last+1 {
				t.Errorf("got %v and the error %v, want the change", b, err)
			}
		})
	}
}

// The new cluster has the same ID, and the same keys at the same revisions. Only a value differs.
func TestFollowerNoticesRestoreByItsValues(t *testing.T) {
	for name, follow := range map[string]follower{"config": followConfig, "initial": followEvents(""), "where": followEvents(`raw != ""`)} {
		virtual.Subtest(t, name, func(t *testing.T) {
			old, restored := kvtest.NewModel(kv.Limits{}), kvtest.NewModel(kv.Limits{})
			oldAddr, _ := serve(t, old, server.Config{})
			restoredAddr, _ := serve(t, restored, server.Config{})
			write(t, old, "a1=old")
			write(t, restored, "a1=new", "a9=on", "x=1")
			p := newProxy(t, oldAddr)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			next, stop := iter.Pull2(follow(ctx, open(t, client.Config{Endpoints: []string{p.addr()}})))
			defer stop()
			f := following{t, next}
			f.running(old, "a1=old")
			p.setTarget(restoredAddr)
			p.cut()
			f.expect("a1=new a9=on")
		})
	}
}

// The histories are equal up to the last change that the follower has seen, and differ in the
// revisions during which its keys were quiet.
func TestQuietFollowerNoticesRestore(t *testing.T) {
	rareProgress := followFiltered(client.FilteredWatch{WatchRequest: kv.WatchRequest{Progress: time.Hour}})
	for name, follow := range map[string]follower{"config": followConfig, "rare progress": rareProgress} {
		virtual.Subtest(t, name, func(t *testing.T) {
			old, restored := kvtest.NewModel(kv.Limits{}), kvtest.NewModel(kv.Limits{})
			oldAddr, _ := serve(t, old, server.Config{})
			restoredAddr, _ := serve(t, restored, server.Config{})
			write(t, old, "a1=old")
			write(t, restored, "a1=old", "a9=on", "a1=new", "x=1", "x=2")
			p := newProxy(t, oldAddr)
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			next, stop := iter.Pull2(follow(ctx, open(t, client.Config{Endpoints: []string{p.addr()}})))
			defer stop()
			f := following{t, next}
			f.running(old, "a1=old")
			write(t, old, "x=1", "x=2", "x=3")
			time.AfterFunc(15*time.Second, func() {
				p.setTarget(restoredAddr)
				p.cut()
			})
			f.expect("a1=new a9=on")
		})
	}
}

// A cluster with another ID and a higher revision replaces the first one before the watch starts.
func TestFollowerNoticesOtherClusterBeforeItsWatch(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		old, other := concordtest.Start(t, 1).Node(0), concordtest.Start(t, 1).Node(0)
		oldAddr, _ := serveCluster(t, old, old, server.Config{})
		otherAddr, _ := serveCluster(t, other, other, server.Config{})
		write(t, old, "a1=old")
		write(t, other, "a1=new", "x=1", "x=2", "x=3")
		p := newProxy(t, oldAddr)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		next, stop := iter.Pull2(followConfig(ctx, open(t, client.Config{Endpoints: []string{p.addr()}})))
		defer stop()
		f := following{t, next}
		f.expect("a1=old")
		p.setTarget(otherAddr)
		p.cut()
		f.expect("a1=new")
	})
}

func TestDigestNeedsReadPermission(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		node, addr := withUsers(t, server.AuthConfig{})
		write(t, node, "a1=x", "secret=x")
		dial := grpc.WithContextDialer(virtual.Dial)
		conn, err := grpc.NewClient("passthrough:///"+addr, dial, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		login, err := pb.NewAuthClient(conn).Authenticate(t.Context(), &pb.AuthenticateRequest{Name: "alice", Password: "pass"})
		if err != nil {
			t.Fatal(err)
		}
		alice := metadata.AppendToOutgoingContext(t.Context(), "token", login.Token)
		for _, c := range []struct {
			ctx        context.Context
			end, where string
			allowed    bool
		}{{alice, "b", "", true}, {alice, "z", "", false}, {alice, "z", `raw == "x"`, false}, {t.Context(), "b", "", false}} {
			r := &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte(c.end)}
			extension.Set(r, &extension.ReadRequest{Wanted: true, Digest: 1, Where: c.where})
			resp, err := pb.NewKVClient(conn).Range(c.ctx, r)
			if (err == nil) != c.allowed || len(resp.GetKvs()) != 0 {
				t.Errorf("up to %s where %q: got %v and %v; want no keys, allowed: %t", c.end, c.where, resp, err, c.allowed)
			}
		}
	})
}
