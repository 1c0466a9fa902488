package dnsapi

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// start runs a server until the test ends.
func start(t *testing.T, cfg Config, src Source) *Server {
	t.Helper()
	s, err := Listen(cfg, src)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error)
	go func() { done <- s.Run(t.Context()) }()
	t.Cleanup(func() {
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return s
}

func dial(t *testing.T, network string, addr netip.AddrPort) *dns.Conn {
	t.Helper()
	conn, err := dns.Dial(network, addr.String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	if err := conn.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	return conn
}

// respondUDP returns the response to a packet of a client, or nil.
func (s *Server) respondUDP(packet, buf []byte, client netip.Addr) []byte {
	via, admitted := s.admitUDP(client)
	if !admitted {
		return nil
	}
	return s.respond(netip.Addr{}, packet, buf, via)
}

func exchange(conn *dns.Conn) (*dns.Msg, error) {
	if err := conn.WriteMsg(parseQuestion("A web.service.concord")); err != nil {
		return nil, err
	}
	return conn.ReadMsg()
}

func wantAnswer(t *testing.T, conn *dns.Conn) {
	t.Helper()
	if response, err := exchange(conn); err != nil || recordsText(response.Answer) != webA {
		t.Fatalf("got %v and the error %v, want %s", response, err, webA)
	}
}

func TestGoResolverRetriesOverTCP(t *testing.T) {
	s := start(t, Config{Addr: "127.0.0.1:0"}, &testSource{services: map[string]*Service{"web": largeService(1000)}})
	resolver := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, s.Addr().String())
	}}
	if addrs, err := resolver.LookupHost(t.Context(), "web.service.concord."); len(addrs) != 1000 {
		t.Errorf("got %d addresses and the error %v, want 1000", len(addrs), err)
	}
	if _, records, err := resolver.LookupSRV(t.Context(), "web", "tcp", "service.concord."); len(records) != 1000 {
		t.Errorf("got %d SRV records and the error %v, want 1000", len(records), err)
	}
}

func TestPortInUse(t *testing.T) {
	first := start(t, Config{Addr: "127.0.0.1:0"}, newTestSource())
	if _, err := Listen(Config{Addr: first.Addr().String()}, newTestSource()); !IsPortInUse(err) {
		t.Errorf("got %v, want an error for a port in use", err)
	}
	if _, err := Listen(Config{Addr: "nonsense"}, newTestSource()); err == nil || IsPortInUse(err) {
		t.Errorf("got %v, want an error for an invalid address", err)
	}
}

func TestRunWithCanceledContextClosesTheSockets(t *testing.T) {
	s, err := Listen(Config{Addr: "127.0.0.1:0"}, newTestSource())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := s.Run(ctx); err != nil {
		t.Fatal(err)
	}
	if udp, tcp := s.udp.conn.Close(), s.tcp.Close(); !errors.Is(udp, net.ErrClosed) || !errors.Is(tcp, net.ErrClosed) {
		t.Errorf("a second Close returned %v and %v, want %v", udp, tcp, net.ErrClosed)
	}
}

func TestOnlyAllowedNetworksReceiveResponses(t *testing.T) {
	query := pack(t, parseQuestion("A web.service.concord"))
	s := newTestServer(newTestSource())
	for client, want := range map[string]bool{
		"127.0.0.1": true, "::1": true, "10.1.2.3": true, "::ffff:192.168.0.1": true, "172.31.0.1": true, "fd00::1%eth0": true,
		"172.32.0.1": false, "192.0.2.1": false, "2001:db8::1": false,
	} {
		if got := s.respondUDP(query, nil, netip.MustParseAddr(client)) != nil; got != want {
			t.Errorf("%s received a response: %t, want %t", client, got, want)
		}
	}
	s = start(t, Config{Addr: "127.0.0.1:0", Allow: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}}, newTestSource())
	if response, err := exchange(dial(t, "tcp", s.Addr())); err == nil {
		t.Errorf("got %v, want a closed connection", response)
	}
}

// logLines passes each line of a log to a test.
type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

func (l logLines) want(t *testing.T, text string) {
	t.Helper()
	if len(l) != 1 {
		t.Fatalf("got %d log lines, want one with %q", len(l), text)
	}
	if line := <-l; !strings.Contains(line, text) {
		t.Errorf("got the log line %q, want one with %q", line, text)
	}
}

func TestRejectedClientsAreLogged(t *testing.T) {
	query := pack(t, parseQuestion("A web.service.concord"))
	synctest.Test(t, func(t *testing.T) {
		log := make(logLines, 100)
		s := newServer(Config{Rate: 1, Logger: slog.New(slog.NewTextHandler(log, nil))}, newTestSource())
		for _, c := range []struct{ client, want string }{{"100.64.0.1", "client=100.64.0.1"}, {"10.0.0.1", "rate limit"}} {
			for range 10 {
				s.respondUDP(query, nil, netip.MustParseAddr(c.client))
			}
			log.want(t, c.want)
		}
		time.Sleep(logInterval)
		s.respondUDP(query, nil, netip.MustParseAddr("::ffff:192.0.2.1"))
		log.want(t, "client=192.0.2.1")
	})

	log := make(logLines, 100)
	allow := []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}
	s := start(t, Config{Addr: "127.0.0.1:0", Allow: allow, Logger: slog.New(slog.NewTextHandler(log, nil))}, newTestSource())
	if response, err := exchange(dial(t, "tcp", s.Addr())); err == nil {
		t.Errorf("got %v, want a closed connection", response)
	}
	log.want(t, "client=127.0.0.1")
}

func TestRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		query := pack(t, parseQuestion("A web.service.concord"))
		check := func(s *Server, client string, wantAnswers, wantSlips int) {
			t.Helper()
			answers, slips := 0, 0
			for range 30 {
				if out := s.respondUDP(query, nil, netip.MustParseAddr(client)); len(out) > len(query) {
					answers++
				} else if out != nil && unpack(t, out).Truncated && unpack(t, out).Authoritative {
					slips++
				}
			}
			if answers != wantAnswers || slips != wantSlips {
				t.Errorf("%s: got %d answers and %d truncated responses, want %d and %d", client, answers, slips, wantAnswers, wantSlips)
			}
		}
		s := newServer(Config{Rate: 10}, newTestSource())
		check(s, "10.0.0.1", 10, 10)
		check(s, "::ffff:10.0.0.2", 0, 15)
		check(s, "127.0.0.1", 30, 0)
		time.Sleep(400 * time.Millisecond)
		check(s, "10.0.0.1", 4, 13)
		time.Sleep(time.Hour)
		check(s, "fd00::1", 10, 10)
		check(s, "fd00:0:0:ff::1", 0, 15)
		check(newServer(Config{Rate: -1}, newTestSource()), "10.0.0.1", 30, 0)
	})
}

func TestClientNetworksHaveSeparateLimits(t *testing.T) {
	l, sent := newLimiter(1), 0
	for i := range 100 {
		if l.admit(netip.AddrFrom4([4]byte{10, 0, byte(i), 1}), 0) == send {
			sent++
		}
	}
	if sent < 85 { // on average, one network shares its bucket
		t.Errorf("%d of 100 networks received a response, want at least 85", sent)
	}
}

// awaitResponsesRecorded waits until no connection counts as busy with a query. A client can read
// its response before the server records that.
func awaitResponsesRecorded(s *Server) {
	for {
		s.conns.mu.Lock()
		latest := slices.MaxFunc(slices.Collect(maps.Values(s.conns.idleFrom)), time.Time.Compare)
		s.conns.mu.Unlock()
		if time.Until(latest) <= nextQueryGrace {
			return
		}
		time.Sleep(100 * time.Microsecond)
	}
}

func TestNewConnectionReplacesTheLongestIdleConnection(t *testing.T) {
	s := start(t, Config{Addr: "127.0.0.1:0"}, newTestSource())
	var conns []*dns.Conn
	for i := range maxConnections + 1 {
		conns = append(conns, dial(t, "tcp", s.Addr()))
		wantAnswer(t, conns[i])
		wantAnswer(t, conns[0])
		awaitResponsesRecorded(s)
	}
	if _, err := exchange(conns[1]); err == nil {
		t.Error("the connection that was idle for the longest time is still open")
	}
	wantAnswer(t, conns[2])
	wantAnswer(t, dial(t, "udp", s.Addr()))
}

// The first clients are slow to send their queries, while many more connect.
func TestCrowdOfConnectionsIsAnswered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(newTestSource())
		var running sync.WaitGroup
		for range 4 * maxConnections {
			client, server := net.Pipe()
			running.Go(func() {
				defer client.Close()
				time.Sleep(queryGrace / 2)
				if _, err := exchange(&dns.Conn{Conn: client}); err != nil {
					t.Errorf("a query has no response: %v", err)
				}
			})
			s.conns.add(t.Context(), server)
			running.Go(func() { s.serveConnection(t.Context(), server, netip.Addr{}) })
		}
		running.Wait()
	})
}

func TestAnsweredConnectionsMakeRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, began := newTestServer(newTestSource()), time.Now()
		defer s.conns.closeAll()
		for range 4 * maxConnections {
			client, server := net.Pipe()
			s.conns.add(t.Context(), server)
			go s.serveConnection(t.Context(), server, netip.Addr{})
			if _, err := exchange(&dns.Conn{Conn: client}); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(began); took >= queryGrace {
			t.Errorf("the queries took %v, want less than %v", took, queryGrace)
		}
	})
}

func TestBusyConnectionsDoNotBlockOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conns, began := newConnections(), time.Now()
		for range maxConnections + 1 {
			conn, _ := net.Pipe()
			conns.add(t.Context(), conn)
			conns.markBusy(conn, idleTimeout)
		}
		if time.Since(began) != maxAcceptDelay || len(conns.idleFrom) != maxConnections {
			t.Errorf("got %d connections after %v, want %d after %v", len(conns.idleFrom), time.Since(began), maxConnections, maxAcceptDelay)
		}
	})
}

func TestIncompleteQueryTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		go newTestServer(newTestSource()).serveConnection(t.Context(), server, netip.Addr{})
		began := time.Now()
		if _, err := client.Write([]byte{0, 30, 1}); err != nil {
			t.Fatal(err)
		}
		if _, err := client.Read(make([]byte, 1)); err != io.EOF || time.Since(began) != idleTimeout {
			t.Errorf("got %v after %v, want EOF after %v", err, time.Since(began), idleTimeout)
		}
	})
}

func TestCheck(t *testing.T) {
	for _, test := range []struct {
		cfg  Config
		want string
	}{
		{Config{}, ""},
		{Config{Addr: ":53", Domains: []string{"Consul.", "sd.example.com"}, Rate: -1, TTL: time.Minute}, ""},
		{Config{Addr: "localhost:0"}, ""},
		{Config{Addr: "8600"}, "HOST:PORT"},
		{Config{Addr: "127.0.0.1:65536"}, "from 0 to 65535"},
		{Config{Addr: "a b:53"}, "neither an IP address nor a host name"},
		{Config{Domains: []string{"."}}, "1 to 63 letters"},
		{Config{Domains: []string{"a..b"}}, "1 to 63 letters"},
		{Config{Domains: []string{strings.Repeat("a", 64)}}, "1 to 63 letters"},
		{Config{Domains: []string{strings.Repeat("a.", 100)}}, "longer than 181"},
		{Config{Allow: []netip.Prefix{{}}}, "entry 1"},
		{Config{TTL: -time.Second}, "whole number of seconds"},
		{Config{TTL: 500 * time.Millisecond}, "whole number of seconds"},
	} {
		if err := test.cfg.Check(); (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%+v: got %v, want %q", test.cfg, err, test.want)
		}
	}
}
