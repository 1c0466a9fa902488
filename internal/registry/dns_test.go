package registry_test

import (
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/need"
)

// blockedListener accepts no connections until unblock is called.
type blockedListener struct {
	net.Listener
	unblocked chan struct{}
	once      sync.Once
}

func (l *blockedListener) unblock() { l.once.Do(func() { close(l.unblocked) }) }

func (l *blockedListener) Accept() (net.Conn, error) {
	<-l.unblocked
	return l.Listener.Accept()
}

func (l *blockedListener) Close() error {
	defer l.unblock()
	return l.Listener.Close()
}

func TestDNSOfMemberWithoutData(t *testing.T) {
	need.Long(t)
	t.Parallel()
	listeners, peers := make([]net.Listener, 3), map[string]string{}
	for i := range listeners {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		listeners[i], peers[fmt.Sprint("n", i)] = l, l.Addr().String()
	}
	blocked := &blockedListener{Listener: listeners[2], unblocked: make(chan struct{})}
	listeners[2] = blocked
	nodes := make([]*concord.Node, 3)
	open := func(i int) {
		name := fmt.Sprint("n", i)
		n, err := concord.Open(t.Context(), t.TempDir(), concord.Name(name), concord.Peers(peers[name], peers),
			concord.PeerListener(listeners[i]), concord.DNS(concord.DNSConfig{Addr: "127.0.0.1:0"}))
		if err != nil {
			t.Error(err)
			return
		}
		nodes[i] = n
		t.Cleanup(func() { must(t, n.Close()) })
	}
	var majority sync.WaitGroup
	majority.Go(func() { open(0) })
	majority.Go(func() { open(1) })
	majority.Wait()
	if t.Failed() {
		return
	}
	must(t, nodes[0].Ready(t.Context()))
	put(t, nodes[0], service.Instance{Service: "web", Address: "10.0.0.1", Port: 80}, time.Hour)

	open(2)
	if t.Failed() {
		return
	}
	web := resolve(t, nodes[2], "web.service.concord.", dns.TypeA)
	if got := web(); got != "SERVFAIL[]" {
		t.Errorf("got %s from a member that has received no data, want SERVFAIL", got)
	}
	blocked.unblock()
	eventually(t, "NOERROR[10.0.0.1]", web)
	eventually(t, "NXDOMAIN[]", resolve(t, nodes[2], "db.service.concord.", dns.TypeA))
}
