package server_test

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// setFileLimit changes ulimit -n of the process, so t must not be a parallel test.
func setFileLimit(t *testing.T, files uint64) {
	var old syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &old); err != nil {
		t.Fatal(err)
	}
	need.That(t, files <= old.Max, fmt.Sprintf("a hard limit of %d open files", files))
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: files, Max: old.Max}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Setrlimit(syscall.RLIMIT_NOFILE, &old) })
}

// Health checks use the real network, so this test does not run in virtual time.
func TestNumberOfChecksAtOnce(t *testing.T) {
	need.Long(t)
	for files, want := range map[uint64]int64{2048: 64, 5120: 80} {
		t.Run(fmt.Sprint(files), func(t *testing.T) {
			setFileLimit(t, files)
			var arrived atomic.Int64
			respond := make(chan struct{})
			target := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
				arrived.Add(1)
				<-respond
			}))
			defer target.Close()
			defer close(respond)
			m := serveOnDisk(t, new(vfs.Mem))
			const instance = `{"address":"127.0.0.1","port":1,"check":{"url":"%s/%d","timeout":"30s","interval":"100ms"}}`
			began := time.Now()
			for i := range want + 5 {
				m.expect(fmt.Sprint("PUT /v1/services/s/", i), "", fmt.Sprintf(instance, target.URL, i), 200, "")
			}
			poll.Until(t, "the permitted checks run", func() bool { return arrived.Load() >= want })
			time.Sleep(300 * time.Millisecond) // a busy machine can only hide a further check
			if got := arrived.Load(); got != want && time.Since(began) < 30*time.Second {
				t.Fatalf("%d checks run at once, want %d", got, want)
			}
			respond <- struct{}{}
			poll.Until(t, "a waiting check runs", func() bool { return arrived.Load() > want })
		})
	}
}

// descriptorListener makes its connections appear to have the file descriptor fd.
type descriptorListener struct {
	net.Listener
	fd uintptr
}

func (l descriptorListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return descriptorConn{Conn: conn, raw: fixedDescriptor{fd: l.fd}}, err
}

type descriptorConn struct {
	net.Conn
	raw fixedDescriptor
}

func (c descriptorConn) SyscallConn() (syscall.RawConn, error) { return c.raw, nil }

type fixedDescriptor struct {
	syscall.RawConn
	fd uintptr
}

func (d fixedDescriptor) Control(f func(uintptr)) error {
	f(d.fd)
	return nil
}

func TestNumberOfReservedDescriptors(t *testing.T) {
	for files, reserved := range map[uintptr]uintptr{2048: 256, 1000: 250} {
		virtual.Subtest(t, fmt.Sprint(files), func(t *testing.T) {
			setFileLimit(t, uint64(files))
			for fd, want := range map[uintptr]bool{files - reserved - 1: true, files - reserved: false} {
				l := descriptorListener{Listener: virtual.Listen(t), fd: fd}
				start(t, kvtest.NewModel(kv.Limits{}), led(), server.Config{Listeners: []net.Listener{l}})
				if got := servesVersion(connectTo(t, l.Addr()), 100, 0); got != want {
					t.Errorf("descriptor %d: served is %v, want %v", fd, got, want)
				}
			}
		})
	}
}

func TestNumberOfHistoryBytesPerFileSystem(t *testing.T) {
	need.Long(t)
	dir := t.TempDir()
	node := must(concord.Open(t.Context(), dir, concord.EnableHistory()))(t)
	t.Cleanup(func() { _ = node.Close() })
	must(node, node.Ready(t.Context()))(t)
	addrs, _ := start(t, node, node, server.Config{})
	b := newBrowser(t, addrs[0].String())
	size, _ := stats.DiskSpace(dir)
	for _, configured := range []int64{size / 11, size / 9} {
		b.expect("PUT /v1/cluster/history", "", fmt.Sprintf(`{"max_bytes":%d}`, configured), 200, "")
		poll.Until(t, "the limit is the configured size, but at most a tenth of the file system", func() bool {
			current, _ := stats.DiskSpace(dir)
			return resultOf[wire.HistoryStatus](b, "GET /v1/cluster/history", "").Journal.Limit == min(configured, current/10)
		})
	}
}
