package dnsapi

import (
	"bytes"
	"log/slog"
	"net/netip"
	"strings"
	"testing"

	"github.com/miekg/dns"
)

type packetTest struct {
	name   string
	packet []byte
	rcode  int // -1 means no response
}

func packetTests(t testing.TB) []packetTest {
	changed := func(change func(*dns.Msg)) []byte {
		query := newQuery("web.service.concord", dns.TypeA, 1232)
		change(query)
		return pack(t, query)
	}
	valid, plain := changed(func(*dns.Msg) {}), changed(func(m *dns.Msg) { m.Extra = nil })
	return []packetTest{
		{"valid", valid, dns.RcodeSuccess},
		{"class ANY", changed(func(m *dns.Msg) { m.Question[0].Qclass = dns.ClassANY }), dns.RcodeSuccess},
		{"unknown option", changed(func(m *dns.Msg) { m.IsEdns0().Option = []dns.EDNS0{&dns.EDNS0_LOCAL{Code: 65001}} }), dns.RcodeSuccess},
		{"empty", nil, -1},
		{"incomplete header", valid[:headerSize-1], -1},
		{"response", changed(func(m *dns.Msg) { m.Response = true }), -1},
		{"only a header", plain[:headerSize], dns.RcodeFormatError},
		{"incomplete name", plain[:headerSize+5], dns.RcodeFormatError},
		{"no type", plain[:len(plain)-4], dns.RcodeFormatError},
		{"no class", plain[:len(plain)-2], dns.RcodeFormatError},
		{"missing OPT record", valid[:len(plain)], dns.RcodeFormatError},
		{"incomplete OPT record", valid[:len(valid)-1], dns.RcodeFormatError},
		{"pointer loop", append(bytes.Clone(plain[:headerSize]), 0xc0, headerSize, 0, 1, 0, 1), dns.RcodeFormatError},
		{"no question", changed(func(m *dns.Msg) { m.Question = nil }), dns.RcodeFormatError},
		{"two questions", changed(func(m *dns.Msg) { m.Question = append(m.Question, m.Question[0]) }), dns.RcodeFormatError},
		{"two OPT records", changed(func(m *dns.Msg) { m.SetEdns0(512, false) }), dns.RcodeFormatError},
		{"OPT record with a name", changed(func(m *dns.Msg) { m.IsEdns0().Hdr.Name = "a." }), dns.RcodeFormatError},
		{"EDNS version 1", changed(func(m *dns.Msg) { m.IsEdns0().SetVersion(1) }), dns.RcodeBadVers},
		{"update", changed(func(m *dns.Msg) { m.Opcode = dns.OpcodeUpdate }), dns.RcodeNotImplemented},
		{"status", changed(func(m *dns.Msg) { m.Opcode, m.Question = dns.OpcodeStatus, nil }), dns.RcodeNotImplemented},
		{"class CHAOS", changed(func(m *dns.Msg) { m.Question[0].Qclass = dns.ClassCHAOS }), dns.RcodeRefused},
	}
}

func TestResponseCodesOfPackets(t *testing.T) {
	s := newTestServer(newTestSource())
	for _, test := range packetTests(t) {
		got := -1
		if response := s.respond(netip.Addr{}, test.packet, nil, overUDP); response != nil {
			got = unpack(t, response).Rcode
		}
		if got != test.rcode {
			t.Errorf("%s: got the response code %d, want %d", test.name, got, test.rcode)
		}
	}
}

func TestOPTRecordOnlyForEDNSClients(t *testing.T) {
	s := newTestServer(newTestSource())
	query := parseQuestion("A web.service.concord")
	if opt := ask(t, s, query, overUDP).IsEdns0(); opt != nil {
		t.Errorf("got %v, want no OPT record", opt)
	}
	query.SetEdns0(4096, true)
	if opt := ask(t, s, query, overUDP).IsEdns0(); opt == nil || opt.UDPSize() != 1232 || !opt.Do() || opt.Version() != 0 {
		t.Errorf("got %v, want version 0, size 1232 and the flag DO", opt)
	}
}

func TestPanicDropsOnlyTheQuery(t *testing.T) {
	var log bytes.Buffer
	s := newServer(Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}, nil)
	for range 2 {
		if response := s.respond(netip.Addr{}, pack(t, parseQuestion("A web.service.concord")), nil, overUDP); response != nil {
			t.Errorf("got the response %x, want none", response)
		}
	}
	if got := strings.Count(log.String(), "after a panic"); got != 1 {
		t.Errorf("got %d log lines, want 1:\n%s", got, &log)
	}
}

func FuzzRespond(f *testing.F) {
	for _, test := range packetTests(f) {
		f.Add(test.packet)
	}
	for _, test := range nameTests {
		f.Add(pack(f, parseQuestion(test.question)))
	}
	src := newTestSource()
	src.services["big"] = largeService(200)
	src.services["big"].MassFailure = true
	for i := range src.services["big"].Endpoints {
		src.services["big"].Endpoints[i].Tags = []string{strings.Repeat("@", 60)}
	}
	f.Add(pack(f, newQuery(strings.Repeat(`\@`, 60)+".big.service.concord", dns.TypeA, 0)))
	f.Add(pack(f, newQuery("big.service.concord", dns.TypeSRV, 800)))
	s := newTestServer(src)
	f.Fuzz(func(t *testing.T, packet []byte) {
		out := s.respond(netip.Addr{}, packet, nil, overUDP)
		if want := len(packet) >= headerSize && packet[2]&0x80 == 0; (out != nil) != want {
			t.Fatalf("got the response %x; want a response: %t", out, want)
		}
		if out == nil {
			return
		}
		response, limit := unpack(t, out), 512
		if _, opt, _ := decodeQuery(packet); opt != nil {
			limit = min(max(limit, int(opt.UDPSize())), 1232)
		}
		if len(out) > limit || !bytes.Equal(out[:2], packet[:2]) || !response.Response || response.RecursionAvailable {
			t.Fatalf("want at most %d bytes, the ID of the query, QR and no RA; got %d bytes:\n%v", limit, len(out), response)
		}
		if limited := unpack(t, s.respond(netip.Addr{}, packet, nil, overLimit)); len(limited.Answer)+len(limited.Ns) > 0 {
			t.Fatalf("want no records above the rate limit, got\n%v", limited)
		}
	})
}
