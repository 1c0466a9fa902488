package server_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/cluster/memnet"
	"github.com/concord-kv/concord/internal/member/testhooks"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// serveOnDisk starts a single member with the default timing, and its server.
func serveOnDisk(t *testing.T, disk *vfs.Mem, opts ...concord.Option) defaultMember {
	t.Helper()
	began := time.Now()
	env := &testhooks.Environment{Files: disk, Now: func() int64 { return int64(time.Since(began)) }}
	node := must(concord.Open(testhooks.NewContext(t.Context(), env), "/data", opts...))(t)
	t.Cleanup(func() { _ = node.Close() })
	addrs, _ := start(t, node, node, server.Config{})
	m := defaultMember{browser: newBrowser(t, addrs[0].String()), node: node, addr: addrs[0].String()}
	m.must(nil, node.Ready(t.Context()))
	return m
}

// stoppingDisk blocks some operations from the call of stop until that of resume.
type stoppingDisk struct {
	vfs.Mem
	stopped atomic.Bool
	blocked atomic.Int64
	resume  func()
}

func newStoppingDisk(t *testing.T, kind vfs.OpKind, dir string) *stoppingDisk {
	resumed, resume := context.WithCancel(t.Context())
	d := &stoppingDisk{resume: resume}
	d.Hook = func(op vfs.Op) error {
		if d.stopped.Load() && op.Kind == kind && strings.Contains(op.Name, dir) {
			d.blocked.Add(1)
			<-resumed.Done()
		}
		return nil
	}
	return d
}

func (d *stoppingDisk) stop() { d.stopped.Store(true) }

func TestNumberOfForwardingTime(t *testing.T) {
	for outage, want := range map[time.Duration]int{55 * time.Second: 200, 61 * time.Second: 404} {
		virtual.Subtest(t, outage.String(), func(t *testing.T) {
			// With this election timeout, the follower does not give up for lack of a leader.
			c := concordtest.Start(t, 3, concord.Timing(time.Second, 20*time.Second))
			leader := c.Leader()
			follower, other := (leader+1)%3, (leader+2)%3
			addrs, _ := start(t, c.Node(follower), c.Node(follower), server.Config{})
			b := newBrowser(t, addrs[0].String())
			c.Partition([]int{follower}, []int{leader, other})
			began := time.Now()
			b.expect("PUT /v1/keys/k", "", "", 503, "unknown")
			time.Sleep(outage - time.Since(began))
			c.Heal()
			time.Sleep(time.Minute)
			b.expect("GET /v1/keys/k", "", "", want, "")
		})
	}
}

func TestNumberOfCheckBytes(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := serveOnDisk(t, new(vfs.Mem), concord.NoHealthChecks())
		const check = `{"url":"http://127.0.0.1:1/","interval":"7s","timeout":"3s","up_after":5,"down_after":5,"headers":{"A":"@"}}`
		instance := func(size int) string {
			return `{"address":"127.0.0.1","port":1,"check":` + strings.Replace(check, "@", letters(size-len(check)+1), 1) + "}"
		}
		m.expect("PUT /v1/services/s/i", "", instance(8192), 200, "")
		m.expect("PUT /v1/services/s/i", "", instance(8193), 400, "8193 bytes")
	})
}

// serveFollower starts three members with the default timing, and the server of a follower.
func serveFollower(t *testing.T) (follower *browser, _ *stoppingDisk, leader *concord.Node) {
	network, began := memnet.New(), time.Now()
	peers := map[string]string{"n0": "n0:2380", "n1": "n1:2380", "n2": "n2:2380"}
	var nodes [3]*concord.Node
	var disks [3]*stoppingDisk
	var errs [3]error
	var opening sync.WaitGroup
	for i := range nodes {
		name := fmt.Sprint("n", i)
		disks[i] = newStoppingDisk(t, vfs.OpSync, "data")
		ctx := testhooks.NewContext(t.Context(), &testhooks.Environment{
			Files: &disks[i].Mem,
			Dial:  func(ctx context.Context, to string) (net.Conn, error) { return network.Dial(ctx, peers[name], to) },
			Now:   func() int64 { return int64(time.Since(began)) },
		})
		opts := []concord.Option{concord.Name(name), concord.Peers(peers[name], peers), concord.PeerListener(network.Listen(peers[name]))}
		opening.Go(func() { nodes[i], errs[i] = concord.Open(ctx, "/data", opts...) })
	}
	opening.Wait()
	for i, node := range nodes {
		must(node, errs[i])(t)
		t.Cleanup(func() { _ = node.Close() })
	}
	time.Sleep(10 * time.Second)
	for i, node := range nodes {
		if s := node.Status(); s.Leader == s.Member {
			next := (i + 1) % len(nodes)
			addrs, _ := start(t, nodes[next], nodes[next], server.Config{})
			return newBrowser(t, addrs[0].String()), disks[next], node
		}
	}
	t.Fatal("no leader after 10s")
	return nil, nil, nil
}

// The three seconds begin when a write has taken an election timeout of one second.
func TestNumberOfSecondsWithoutLog(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		follower, disk, leader := serveFollower(t)
		stream := follower.openLines("/v1/watch?initial")
		disk.stop()
		began := time.Now()
		must(leader.Put(t.Context(), "k", ""))(t)
		stream.await("event: failed")
		if got := time.Since(began); got < 3*time.Second || got > 5*time.Second {
			t.Errorf("the stream has ended %v after the disk stopped, want 3s to 5s", got)
		}
	})
}
