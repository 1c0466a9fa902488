//go:build netns

package server_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/internal/member/testhooks"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// The kernel measures this time, so the test takes 80 s.
func TestCostlyNumberOfLostClientTime(t *testing.T) {
	node := serveOnDisk(t, new(vfs.Mem)).node
	l := acceptedConns{must(net.Listen("tcp", "127.0.0.1:0"))(t), make(chan net.Conn, 8)}
	start(t, node, node, server.Config{Listeners: []net.Listener{l}})
	conn := must((&net.Dialer{KeepAlive: -1}).Dial("tcp", l.Addr().String()))(t)
	calls := must(grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return conn, nil })))(t)
	defer calls.Close()
	must(pb.NewKVClient(calls).Put(t.Context(), &pb.PutRequest{Key: []byte("k")}))(t)
	began := time.Now()
	time.Sleep(time.Second) // the client would repeat a packet that is not acknowledged yet

	// The client's socket drops all packets from now on, as a host without power does.
	dropAll := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	socket := must(conn.(*net.TCPConn).SyscallConn())(t)
	must(socket, socket.Control(func(fd uintptr) {
		if err := unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, dropAll); err != nil {
			t.Error(err)
		}
	}))(t)

	accepted := must((<-l.conns).(*net.TCPConn).SyscallConn())(t)
	isOpen := func() bool { return accepted.Control(func(uintptr) {}) == nil }
	for isOpen() && time.Since(began) < 95*time.Second {
		time.Sleep(100 * time.Millisecond)
	}
	// Long timers of the kernel can be late by an eighth.
	if got := time.Since(began); got < 79*time.Second || got > 90*time.Second {
		t.Errorf("the connection was open for %v, want 80s", got)
	}
}

func TestCostlyNumbersOfSpaceBesideHistory(t *testing.T) {
	const dataMiB = 8 // the size of the history, and of a snapshot
	for diskMiB, reserveMiB := range map[int]int64{512: 64, 1280: 128} {
		virtual.Subtest(t, fmt.Sprint(diskMiB), func(t *testing.T) {
			dir, began := t.TempDir(), time.Now()
			need.That(t, unix.Mount("none", dir, "tmpfs", 0, fmt.Sprintf("size=%dm", diskMiB)) == nil,
				"the permission to mount a file system")
			t.Cleanup(func() { _ = unix.Unmount(dir, 0) })
			env := &testhooks.Environment{Now: func() int64 { return int64(time.Since(began)) }}
			node := must(concord.Open(testhooks.NewContext(t.Context(), env), filepath.Join(dir, "data"), concord.EnableHistory()))(t)
			t.Cleanup(func() { _ = node.Close() })
			addrs, _ := start(t, node, node, server.Config{})
			b := newBrowser(t, addrs[0].String())
			time.Sleep(10 * time.Second)
			for i := range dataMiB {
				b.expect(fmt.Sprint("PUT /v1/keys/", i), "", incompressible(i, 1<<20), 201, "")
				time.Sleep(5 * time.Second)
			}
			for _, spareMiB := range []int64{1, -1} {
				_, free := stats.DiskSpace(dir)
				filler := must(os.CreateTemp(dir, ""))(t)
				defer filler.Close()
				must(filler, unix.Fallocate(int(filler.Fd()), 0, 0, free-(dataMiB+reserveMiB+spareMiB)<<20))(t)
				time.Sleep(time.Minute)
				got := resultOf[wire.HistoryStatus](b, "GET /v1/cluster/history", "").Journal.Bytes
				if complete := got >= dataMiB<<20; complete != (spareMiB > 0) {
					t.Errorf("with %d MiB to spare, the history has %d bytes of %d MiB", spareMiB, got, dataMiB)
				}
			}
		})
	}
}
