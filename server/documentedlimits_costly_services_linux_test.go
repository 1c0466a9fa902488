//go:build netns

package server_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/test/harness/poll"
)

func serveWithDNS(t *testing.T) defaultMember {
	return serveOnDisk(t, new(vfs.Mem), concord.DNS(concord.DNSConfig{Addr: "127.0.0.1:0", Rate: -1}))
}

func (m defaultMember) dialDNS(network string) *dns.Conn {
	conn := must(dns.Dial(network, m.node.DNSAddr()))(m.t)
	m.t.Cleanup(func() { _ = conn.Close() })
	m.must(nil, conn.SetDeadline(time.Now().Add(3*time.Minute)))
	conn.UDPSize = dns.MaxMsgSize
	return conn
}

// resolveWeb asks for the IPv6 addresses of the service web. It also returns the response's size.
func (m defaultMember) resolveWeb(conn *dns.Conn, edns bool) (response dns.Msg, size int) {
	m.t.Helper()
	query := new(dns.Msg).SetQuestion("web.service.concord.", dns.TypeAAAA)
	if edns {
		query.SetEdns0(4096, false)
	}
	m.must(nil, conn.WriteMsg(query))
	packet := must(conn.ReadMsgHeader(nil))(m.t)
	m.must(nil, response.Unpack(packet))
	return response, len(packet)
}

func TestCostlyNumbersOfDNSBytes(t *testing.T) {
	const recordBytes = 28
	m, instances := serveWithDNS(t), 0
	register := func(total int) {
		for ; instances < total && !t.Failed(); instances++ {
			body := fmt.Sprintf(`{"address":"2001:db8::%x","port":1}`, instances+1)
			m.expect(fmt.Sprint("PUT /v1/services/web/", instances), "", body, 200, "")
		}
	}
	for _, c := range []struct {
		network         string
		edns            bool
		limit, overhead int // the overhead is the size of a response without records
	}{{"udp", false, 512, 37}, {"udp", true, 1232, 48}, {"tcp", false, 65535, 37}} {
		fitting := (c.limit - c.overhead) / recordBytes
		register(fitting)
		conn := m.dialDNS(c.network)
		poll.Until(t, fmt.Sprintf("a response has all %d records", fitting), func() bool {
			response, _ := m.resolveWeb(conn, c.edns)
			return len(response.Answer) == fitting && !response.Truncated
		})
		register(fitting + 1)
		seen := map[string]bool{}
		poll.Until(t, "each record was in a response", func() bool {
			response, size := m.resolveWeb(conn, c.edns)
			if size > c.limit || len(response.Answer) != fitting {
				t.Fatalf("%+v: %d records in %d bytes, want %d", c, len(response.Answer), size, fitting)
			}
			for _, record := range response.Answer {
				seen[dns.Field(record, 1)] = true
			}
			return len(seen) == fitting+1
		})
	}
}

func TestCostlyNumberOfDNSConnections(t *testing.T) {
	m := serveWithDNS(t)
	m.expect("PUT /v1/services/web/1", "", `{"address":"::1","port":1}`, 200, "")
	conns := make([]*dns.Conn, 128)
	for i := range conns {
		conns[i] = m.dialDNS("tcp")
		m.resolveWeb(conns[i], false)
	}
	m.resolveWeb(conns[0], false) // now the second connection has been idle longest
	m.resolveWeb(m.dialDNS("tcp"), false)
	// The member closes any idle connection after 10 s.
	m.must(nil, conns[1].SetDeadline(time.Now().Add(3*time.Second)))
	if _, err := conns[1].ReadMsg(); !errors.Is(err, io.EOF) {
		t.Errorf("the connection that was idle longest: got %v, want EOF", err)
	}
	for _, conn := range append(conns[2:], conns[0]) {
		m.resolveWeb(conn, false)
	}
}

func TestCostlyNumberOfFailingChecksAtOnce(t *testing.T) {
	setFileLimit(t, 2048)
	var failing, others atomic.Int64
	var failed sync.Map
	respond := make(chan struct{})
	target := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		running := &others
		if strings.HasPrefix(r.URL.Path, "/failing") {
			if _, before := failed.LoadOrStore(r.URL.Path, true); !before {
				w.WriteHeader(http.StatusInternalServerError)
				return
			}
			running = &failing
		}
		running.Add(1)
		<-respond
	}))
	defer target.Close()
	defer close(respond)
	m := serveOnDisk(t, new(vfs.Mem))
	exceed := func(name string, running *atomic.Int64) {
		const instance = `{"address":"127.0.0.1","port":1,"check":{"url":"%s/%s","timeout":"30s","interval":"100ms"}}`
		for i := range 70 {
			path := fmt.Sprint(name, "/", i)
			m.expect("PUT /v1/services/"+path, "", fmt.Sprintf(instance, target.URL, path), 200, "")
		}
		poll.Until(t, "the permitted checks run", func() bool { return running.Load() >= 64 })
		time.Sleep(500 * time.Millisecond) // a busy machine can only hide a further check
	}
	exceed("failing", &failing)
	exceed("others", &others)
	if failing.Load() != 64 || others.Load() != 64 {
		t.Errorf("%d checks of failing instances and %d others run, want 64 each", failing.Load(), others.Load())
	}
}
