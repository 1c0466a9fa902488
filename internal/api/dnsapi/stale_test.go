package dnsapi

import (
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"
)

func newStaleSource() *testSource {
	src := newTestSource()
	src.stale = true
	return src
}

func TestMemberWithoutLeaderDeniesNothing(t *testing.T) {
	s := newServer(Config{TTL: time.Minute}, newStaleSource())
	for _, c := range []struct {
		name       string
		recordType uint16
		rcode      int
		answers    string
	}{
		{"web.service.concord", dns.TypeA, dns.RcodeSuccess, webA},
		{"v2.web.service.concord", dns.TypeAAAA, dns.RcodeSuccess, ""}, // an error would also fail the lookup of the IPv4 address
		{"new.service.concord", dns.TypeA, dns.RcodeServerFailure, ""},
		{"down.service.concord", dns.TypeSRV, dns.RcodeServerFailure, ""},
		{"v3.web.service.concord", dns.TypeA, dns.RcodeServerFailure, ""},
	} {
		got := ask(t, s, newQuery(c.name, c.recordType, maxUDPSize), overUDP)
		if got.Rcode != c.rcode || recordsText(got.Answer) != c.answers || len(got.IsEdns0().Option) != 1 {
			t.Errorf("%s: got %v, want %s with the answers %q and an extended error", c.name, got, dns.RcodeToString[c.rcode], c.answers)
		}
		for _, record := range append(got.Answer, got.Ns...) {
			if record.Header().Ttl != 0 {
				t.Errorf("%s: got %v, want the TTL 0", c.name, record)
			}
		}
	}
}

func TestCurrentOnlyOption(t *testing.T) {
	query := newQuery("web.service.concord", dns.TypeA, maxUDPSize)
	query.IsEdns0().Option = []dns.EDNS0{&dns.EDNS0_LOCAL{Code: CurrentOnlyOption, Data: []byte{1}}}
	for _, c := range []struct {
		src     Source
		via     delivery
		rcode   int
		delayed bool
	}{
		{newTestSource(), overUDP, dns.RcodeSuccess, false},
		{newStaleSource(), overUDP, dns.RcodeServerFailure, false},
		{newStaleSource(), overTCP, dns.RcodeSuccess, true},
	} {
		s := newTestServer(c.src)
		if rcode, delayed := ask(t, s, query, c.via).Rcode, s.mustDelay(pack(t, query), c.via); rcode != c.rcode || delayed != c.delayed {
			t.Errorf("current %t, delivery %d: got the code %d and the delay %t, want %d and %t",
				c.src.Current(), c.via, rcode, delayed, c.rcode, c.delayed)
		}
	}
}

func TestDelaysOfOneConnectionOverlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		defer client.Close()
		go newTestServer(newStaleSource()).serveConnection(t.Context(), server, netip.Addr{})
		conn, began := &dns.Conn{Conn: client}, time.Now()
		if err := conn.WriteMsg(parseQuestion("A web.service.concord")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Millisecond)
		wantAnswer(t, conn)
		if _, err := conn.ReadMsg(); err != nil || time.Since(began) != staleDelay+time.Millisecond {
			t.Errorf("got the second response (%v) after %v, want it %v after its query", err, time.Since(began), staleDelay)
		}
	})
}

func TestDelayOverUDP(t *testing.T) {
	t.Parallel()
	s, began := start(t, Config{Addr: "127.0.0.1:0"}, newStaleSource()), time.Now()
	wantAnswer(t, dial(t, "udp", s.Addr()))
	if got := time.Since(began); got < staleDelay {
		t.Errorf("got the response after %v, want at least %v", got, staleDelay)
	}
}
