// Package virtual runs a test of servers and clients in virtual time, on a network in memory.
// Timeouts then take no real time, and a busy machine causes no elections.
//
// Outside of such a test, [Listen], [Dial] and [Transport] use real sockets, so one fixture can
// serve both kinds of tests.
package virtual

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/cluster/memnet"
	"github.com/concord-kv/concord/internal/sys/dialhook"
	"github.com/concord-kv/concord/test/harness/loopback"
)

// network is the network in memory of one test.
type network struct {
	*memnet.Network
	usedPorts atomic.Int64
	dialDelay atomic.Pointer[func(addr string) time.Duration]
}

// current is nil unless Run is running a test.
var current atomic.Pointer[network]

func (n *network) newAddr() string {
	const firstPort = 10000
	return fmt.Sprintf("127.0.0.1:%d", firstPort+n.usedPorts.Add(1))
}

func (n *network) dial(ctx context.Context, addr string) (net.Conn, error) {
	if delay := n.dialDelay.Load(); delay != nil {
		select {
		case <-time.After((*delay)(addr)):
		case <-ctx.Done():
		}
	}
	return n.Dial(ctx, n.newAddr(), addr)
}

// DelayDials lets the handshake of TCP take the time that delay returns for each new connection. It
// works only within [Run].
func DelayDials(delay func(addr string) time.Duration) { current.Load().dialDelay.Store(&delay) }

// Run runs test in a bubble of testing/synctest. Meanwhile, all Concord clients of the process use
// the network in memory, so t must not be a parallel test. Start members with package concordtest,
// because concord.Open would use the real clock.
func Run(t *testing.T, test func(*testing.T)) {
	t.Helper()
	t.Setenv("VIRTUAL_TEST", t.Name()) // Nothing reads this variable. Setenv panics if t is a parallel test.
	synctest.Test(t, func(t *testing.T) {
		n := &network{Network: memnet.New()}
		current.Store(n)
		restore := dialhook.Replace(n.dial)
		t.Cleanup(func() {
			restore()
			current.Store(nil)
		})
		test(t)
	})
}

// Subtest is like [Run], but runs test as a subtest of t.
func Subtest(t *testing.T, name string, test func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { Run(t, test) })
}

// Listen returns a listener on 127.0.0.1. No other test gets its address before t ends, even if the
// listener is closed.
func Listen(t testing.TB) net.Listener {
	t.Helper()
	n := current.Load()
	if n != nil {
		return n.Listen(n.newAddr())
	}
	l, err := net.Listen("tcp", loopback.For(t))
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// Dial connects to a listener that [Listen] has returned.
func Dial(ctx context.Context, addr string) (net.Conn, error) { return dialhook.DialTCP(ctx, addr, 0) }

// Transport returns a new HTTP transport that connects with [Dial].
func Transport() *http.Transport {
	return &http.Transport{DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return Dial(ctx, addr) }}
}
