package server_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/testhooks"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/certstest"
	"github.com/concord-kv/concord/test/harness/loopback"
)

// faultyDisk is a disk that can block or fail writes.
type faultyDisk struct {
	vfs.Mem
	blockSync, failSnapshots, blockSnapshots atomic.Bool
	resumeSync, resumeSnapshots              chan struct{}
}

func (d *faultyDisk) hook(op vfs.Op) error {
	switch {
	case op.Kind == vfs.OpSync && d.blockSync.Load():
		<-d.resumeSync
	case op.Kind == vfs.OpWrite && d.blockSnapshots.Load() && strings.Contains(op.Name, "snap"):
		<-d.resumeSnapshots
	case d.failSnapshots.Load() && strings.Contains(op.Name, "snap"):
		return syscall.EIO
	}
	return nil
}

// disks tests disks that block, fail and are full.
func disks(l *metricsWatcher) {
	d := &faultyDisk{resumeSync: make(chan struct{}), resumeSnapshots: make(chan struct{})}
	d.Hook = d.hook
	ctx := testhooks.NewContext(l.Context(), &testhooks.Environment{Files: d})
	n := l.open(ctx, "/data", concord.SnapshotEvery(256<<10), concord.Timing(20*time.Millisecond, 200*time.Millisecond))
	must(struct{}{}, n.Ready(ctx))(l.T)
	d.failSnapshots.Store(true)
	for i := range 20 {
		must(n.Put(ctx, fmt.Sprint(i), strings.Repeat("x", 64<<10)))(l.T)
	}
	l.waitFor("concord_snapshot_errors_total")
	d.failSnapshots.Store(false)
	// A snapshot that is blocked holds the key table, which grows meanwhile.
	// Repeat, because a compaction may also be delayed.
	d.blockSnapshots.Store(true)
	for end, i := time.Now().Add(30*time.Second), 0; !l.nonZero["concord_state_pinned_bytes"] && time.Now().Before(end); l.scrapeAll() {
		must(n.Put(ctx, "a", strings.Repeat("y", 512<<10)))(l.T)
		var rev kv.Revision
		for last := 2*i + 1024; i < last; i++ {
			rev = must(n.Put(ctx, fmt.Sprint("more", i), "y"))(l.T).Revision
		}
		must(n.Compact(ctx, rev))(l.T)
	}
	d.blockSnapshots.Store(false)
	close(d.resumeSnapshots)
	d.blockSync.Store(true)
	var call sync.WaitGroup
	call.Go(func() { _, _ = n.Put(ctx, "late", "x") })
	l.waitFor("concord_disk_stalled", "concord_disk_stalls_total")
	d.blockSync.Store(false)
	close(d.resumeSync)
	call.Wait()

	small := new(vfs.Mem)
	small.Capacity = 40 << 20
	n = l.open(testhooks.NewContext(l.Context(), &testhooks.Environment{Files: small}), "/data")
	must(struct{}{}, n.Ready(ctx))(l.T)
	for i := range 200 {
		if _, err := n.Put(ctx, fmt.Sprint(i), strings.Repeat("x", 512<<10)); err != nil {
			break
		}
	}
	l.waitFor("concord_disk_full")
}

// certificates serves with TLS, and metrics without.
func certificates(l *metricsWatcher) {
	n := must(concord.Open(l.Context(), l.TempDir()))(l.T)
	l.Cleanup(func() { _ = n.Close() })
	certificate, _ := certstest.New(l.T, "test")
	plain := must(net.Listen("tcp", "127.0.0.1:0"))(l.T)
	l.serve(n, server.Config{
		Listeners: []net.Listener{server.Listen(plain, nil, server.OnlyHealth)}, Addrs: []string{"127.0.0.1:0"},
		TLS: &tls.Config{Certificates: []tls.Certificate{certificate}},
	})
	l.waitFor("concord_certificate_expiry_timestamp_seconds")
}

// invalidMessages replaces a member by a transport that sends invalid messages.
func invalidMessages(l *metricsWatcher) {
	peers := map[string]string{}
	for _, name := range []string{"n1", "n2"} {
		peers[name] = loopback.For(l)
	}
	var opening sync.WaitGroup
	var other *concord.Node
	opening.Go(func() {
		var err error
		if other, err = concord.Open(l.Context(), l.TempDir(), concord.Name("n2"), concord.Peers(peers["n2"], peers)); err != nil {
			l.Error(err)
		}
	})
	n := l.open(l.Context(), l.TempDir(), concord.Name("n1"), concord.Peers(peers["n1"], peers))
	opening.Wait()
	if l.Failed() {
		return
	}
	must(struct{}{}, n.Ready(l.Context()))(l.T)
	cluster, id, _ := n.Identity()
	_, theirs, _ := other.Identity()
	must(struct{}{}, other.Close())(l.T)
	sendInvalidMessages(l, transport.Config{ID: uint64(theirs), Cluster: uint64(cluster)}, uint64(id), peers["n1"])
}

// sendInvalidMessages sends invalid messages with the identity me until the receiver counts them.
func sendInvalidMessages(l *metricsWatcher, me transport.Config, to uint64, addr string) {
	me.Listener, me.Handler = must(net.Listen("tcp", "127.0.0.1:0"))(l.T), ignoringHandler{}
	me.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	}
	t := transport.New(me)
	ctx, cancel := context.WithCancel(l.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = t.Run(ctx) })
	t.SetPeer(to, addr)
	const bad = "concord_peer_bad_messages_total"
	for end := time.Now().Add(30 * time.Second); !l.nonZero[bad] && time.Now().Before(end); l.scrapeAll() {
		t.Send(to, transport.Control, []byte("not a valid message"))
	}
	if !l.nonZero[bad] {
		l.Errorf("the receiver counted no invalid message; peers: %+v", t.Peers())
	}
	cancel()
	running.Wait()
}

// ignoringHandler ignores all messages.
type ignoringHandler struct{}

func (ignoringHandler) Receive(uint64, transport.Channel, []byte)     {}
func (ignoringHandler) ReceiveStream(uint64, []byte, io.Reader) error { return nil }
func (ignoringHandler) ReceiveCall(string, []byte) ([]byte, error)    { return nil, nil }
func (ignoringHandler) PeerUp(uint64)                                 {}
func (ignoringHandler) PeerDown(uint64)                               {}
