package dnsapi

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
)

// newAliasSource returns the test data, and services whose only instance has a host name.
func newAliasSource() *testSource {
	src := newTestSource()
	src.services["large"] = largeService(200)
	for name, host := range map[string]string{
		"to-web": "V2.web.service.concord.", "to-v6": "v6.web.service.concord", "to-alias": "to-web.service.consul",
		"to-member": "n1.node.concord", "to-addr": "0a000009.addr.concord", "to-db": "db.service.concord",
		"to-nothing": "nosuch.service.consul", "to-down": "down.service.concord", "to-stale": "stale.service.concord",
		"to-large": "large.service.concord", "to-apex": "concord",
		"self": "self.service.concord", "ping": "pong.service.concord", "pong": "ping.service.concord",
	} {
		src.services[name] = &Service{Endpoints: []Endpoint{endpoint(host, 80)}}
	}
	src.members = append(src.members, Member{"n4", []Endpoint{endpoint("n1.node.concord", 2379)}})
	return src
}

// chainText returns the response code, the data of the answers in their order, and the zone of the
// SOA record. Each answer must belong to the name of the question, or to the target of the last
// alias.
func chainText(t *testing.T, response *dns.Msg) string {
	t.Helper()
	words, name := []string{dns.RcodeToString[response.Rcode]}, response.Question[0].Name
	for _, record := range response.Answer {
		if record.Header().Name != name {
			t.Errorf("got the record %v, want one for %s", record, name)
		}
		if alias, ok := record.(*dns.CNAME); ok {
			name = alias.Target
		}
		words = append(words, strings.TrimPrefix(record.String(), record.Header().String()))
	}
	for _, record := range response.Ns {
		words = append(words, "SOA", record.Header().Name)
	}
	return strings.Join(words, " ")
}

func TestAliasesInOwnDomainsAreFollowed(t *testing.T) {
	s := newTestServer(newAliasSource())
	for question, want := range map[string]string{
		"A To-Web.service.concord":     "NOERROR v2.web.service.concord. 10.0.0.2",
		"AAAA to-v6.service.concord":   "NOERROR v6.web.service.concord. fd00::1",
		"A to-alias.service.concord":   "NOERROR to-web.service.consul. v2.web.service.concord. 10.0.0.2",
		"A to-member.service.concord":  "NOERROR n1.node.concord. 10.0.0.2",
		"A to-addr.service.concord":    "NOERROR 0a000009.addr.concord. 10.0.0.9",
		"A n4.node.concord":            "NOERROR n1.node.concord. 10.0.0.2",
		"A to-db.service.concord":      "NOERROR db.service.concord. db.example.com.",
		"CNAME to-web.service.concord": "NOERROR v2.web.service.concord.",
		"ANY to-web.service.concord":   "NOERROR v2.web.service.concord.",
		"SRV to-web.service.concord":   "NOERROR 1 1 80 v2.web.service.concord.",
		"AAAA to-web.service.concord":  "NOERROR v2.web.service.concord. SOA concord.",
		"A to-down.service.concord":    "NOERROR down.service.concord. SOA concord.",
		"A to-apex.service.concord":    "NOERROR concord. SOA concord.",
		"A to-nothing.service.concord": "NXDOMAIN nosuch.service.consul. SOA consul.",
		"A self.service.concord":       "SERVFAIL",
		"AAAA ping.service.concord":    "SERVFAIL",
	} {
		if got := chainText(t, ask(t, s, parseQuestion(question), overUDP)); got != want {
			t.Errorf("%s: got %s, want %s", question, got, want)
		}
	}
	if response := ask(t, s, newQuery("to-stale.service.concord", dns.TypeA, 1232), overUDP); extendedError(response) != 3 {
		t.Errorf("want the mark of a mass failure for the target of an alias, got\n%v", response)
	}
}

func TestResponsesWithAliasesFit(t *testing.T) {
	s := newTestServer(newAliasSource())
	for size := 512; size < 540; size++ {
		packet := s.respond(netip.Addr{}, pack(t, newQuery("TO-LARGE.SERVICE.CONCORD", dns.TypeA, uint16(size))), nil, overUDP)
		if response := unpack(t, packet); len(packet) > size || len(response.Answer) < 20 || !response.Truncated {
			t.Errorf("limit %d: got %d answers in %d bytes, want a full response with TC", size, len(response.Answer), len(packet))
		}
	}
	if got := len(ask(t, s, parseQuestion("A to-large.service.concord"), overTCP).Answer); got != 201 {
		t.Errorf("got %d answers over TCP, want the alias and 200 addresses", got)
	}
}

func TestAliasesAreNotCached(t *testing.T) {
	s := newServer(Config{TTL: time.Minute}, newAliasSource())
	var ttls []uint32
	for _, record := range ask(t, s, parseQuestion("A to-web.service.concord"), overUDP).Answer {
		ttls = append(ttls, record.Header().Ttl)
	}
	if got := fmt.Sprint(ttls); got != "[0 60]" {
		t.Errorf("got the TTLs %s, want 0 for the alias and 60 for the address", got)
	}
}

// A resolver with QNAME minimisation (RFC 9156) sends an A query before the SRV query. After an
// alias, it would return the SRV records of the target.
func TestRFC2782NamesAreNotAliases(t *testing.T) {
	s := newTestServer(newAliasSource())
	for question, want := range map[string]string{
		"A _db._tcp.service.concord":   "NOERROR SOA concord.",
		"CNAME _to-web._tcp.concord":   "NOERROR SOA concord.",
		"SRV _db._tcp.service.concord": "NOERROR 1 1 5432 db.example.com.",
		"ANY _db._tcp.service.concord": "NOERROR 1 1 5432 db.example.com.",
		"A _web._v2.service.concord":   "NOERROR 10.0.0.2",
	} {
		if got := chainText(t, ask(t, s, parseQuestion(question), overUDP)); got != want {
			t.Errorf("%s: got %s, want %s", question, got, want)
		}
	}
}

func TestNameServersAreNotAliases(t *testing.T) {
	s := newTestServer(&testSource{members: []Member{
		{"n1", []Endpoint{endpoint("a.example.com", 2379)}},
		{"n2", []Endpoint{endpoint("b.example.com", 2379), endpoint("10.0.0.2", 2379)}},
	}})
	const want = "NS a.example.com., NS n2.node.concord."
	if got := recordsText(ask(t, s, parseQuestion("NS concord"), overUDP).Answer); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
