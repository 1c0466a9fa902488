package dnsapi

import (
	"fmt"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
)

// testSource is a Source with constant data.
type testSource struct {
	empty    bool
	loading  bool
	stale    bool
	services map[string]*Service
	members  []Member
}

func (s *testSource) Initialized() bool            { return !s.empty }
func (s *testSource) Loaded() bool                 { return !s.loading }
func (s *testSource) Current() bool                { return !s.stale }
func (s *testSource) Service(name string) *Service { return s.services[name] }
func (s *testSource) Members() []Member            { return s.members }

func (s *testSource) ServicesAt(addr netip.Addr) (names []string) {
	for name, service := range s.services {
		if slices.ContainsFunc(service.Endpoints, func(e Endpoint) bool { return e.Addr == addr }) {
			names = append(names, name)
		}
	}
	return names
}

func endpoint(host string, port uint16, tags ...string) Endpoint {
	if addr, err := netip.ParseAddr(host); err == nil {
		return Endpoint{Addr: addr, Port: port, Weight: 1, Tags: tags}
	}
	return Endpoint{Host: host, Port: port, Weight: 1, Tags: tags}
}

// largeService returns a service with n different addresses and the tag "all".
func largeService(n int) *Service {
	service := &Service{}
	for i := range n {
		service.Endpoints = append(service.Endpoints, endpoint(fmt.Sprintf("10.9.%d.%d", i/256, i%256), 80, "all"))
	}
	return service
}

func newTestSource() *testSource {
	return &testSource{
		services: map[string]*Service{
			"web": {Endpoints: []Endpoint{
				endpoint("10.0.0.1", 80, "V1.2", "a b"), endpoint("10.0.0.1", 81), endpoint("10.0.0.1", 81),
				endpoint("10.0.0.2", 80, "v2"), endpoint("fd00::1", 80, "v6"),
			}},
			"db":    {Endpoints: []Endpoint{endpoint("db.example.com", 5432), endpoint("not a name", 1)}},
			"mixed": {Endpoints: []Endpoint{endpoint("a.example.com.", 1), endpoint("::ffff:10.0.0.5", 2)}},
			"down":  {},
			"stale": {Endpoints: []Endpoint{endpoint("10.0.0.3", 80)}, MassFailure: true},
		},
		members: []Member{
			{"N1", []Endpoint{endpoint("10.0.0.2", 2379)}},
			{"n2.rack", []Endpoint{endpoint("fd00::2", 2379)}},
			{"not a name", []Endpoint{endpoint("10.0.0.2", 2380)}},
		},
	}
}

func newTestServer(src Source) *Server {
	return newServer(Config{Domains: []string{"concord", "Consul.", "eu.concord"}}, src)
}

// newQuery returns a query. If size is 0, the query has no OPT record.
func newQuery(name string, recordType, size uint16) *dns.Msg {
	query := new(dns.Msg).SetQuestion(dns.Fqdn(name), recordType)
	if size > 0 {
		query.SetEdns0(size, false)
	}
	return query
}

func pack(t testing.TB, msg *dns.Msg) []byte {
	t.Helper()
	packet, err := msg.Pack()
	if err != nil {
		t.Fatal(err)
	}
	return packet
}

func unpack(t testing.TB, packet []byte) *dns.Msg {
	t.Helper()
	msg := new(dns.Msg)
	if err := msg.Unpack(packet); err != nil {
		t.Fatalf("decode response %x: %v", packet, err)
	}
	return msg
}

func ask(t testing.TB, s *Server, query *dns.Msg, via delivery) *dns.Msg {
	t.Helper()
	return unpack(t, s.respond(netip.Addr{}, pack(t, query), nil, via))
}

// recordsText returns the sorted types and data of records.
func recordsText(records []dns.RR) string {
	var texts []string
	for _, record := range records {
		texts = append(texts, strings.Join(strings.Split(record.String(), "\t")[3:], " "))
	}
	slices.Sort(texts)
	return strings.Join(texts, ", ")
}

const (
	webA   = "A 10.0.0.1, A 10.0.0.2"
	v2SRV  = "SRV 1 1 80 0a000002.addr.concord."
	webSRV = "SRV 1 1 80 0a000001.addr.concord., " + v2SRV +
		", SRV 1 1 80 fd000000000000000000000000000001.addr.concord., SRV 1 1 81 0a000001.addr.concord."
)

var nameTests = []struct{ question, want string }{
	{"A web.service.concord", webA},
	{"A WeB.SerVice.conCORD", webA},
	{"A web.service.consul", webA},
	{"A web.service.dc1.consul", webA},
	{"A web.service.eu.concord", webA},
	{"ANY web.service.concord", webA},
	{"AAAA web.service.concord", "AAAA fd00::1"},
	{"ANY v6.web.service.concord", "AAAA fd00::1"},
	{"A V2.web.service.concord", "A 10.0.0.2"},
	{"A v1.2.web.service.concord", "A 10.0.0.1"},
	{`A a\ b.web.service.concord`, "A 10.0.0.1"},
	{"SRV web.service.concord", webSRV},
	{"SRV _web._tcp.service.concord", webSRV},
	{"SRV _web._tcp.concord", webSRV},
	{"SRV _web._v2.service.concord", v2SRV},
	{"SRV _web._v2.dc1.concord", v2SRV},
	{"SRV v2.web.service.consul", "SRV 1 1 80 0a000002.addr.consul."},
	{"A db.service.concord", "CNAME db.example.com."},
	{"AAAA db.service.concord", "CNAME db.example.com."},
	{"SRV db.service.concord", "SRV 1 1 5432 db.example.com."},
	{"A mixed.service.concord", "A 10.0.0.5"},
	{"SRV mixed.service.concord", "SRV 1 1 1 a.example.com., SRV 1 1 2 0a000005.addr.concord."},
	{"TXT stale.service.concord", `TXT "mass failure: last healthy set"`},
	{"A n1.node.concord", "A 10.0.0.2"},
	{"AAAA n2.rack.member.dc1.consul", "AAAA fd00::2"},
	{"A 0A000001.addr.concord", "A 10.0.0.1"},
	{"AAAA fd000000000000000000000000000001.addr.dc1.consul", "AAAA fd00::1"},
	{"PTR 2.0.0.10.in-addr.arpa", "PTR n1.node.concord., PTR web.service.concord."},
	{"PTR 1." + strings.Repeat("0.", 29) + "D.F.ip6.arpa", "PTR web.service.concord."},
	{"SOA concord", "SOA concord. hostmaster.concord. 1 3600 600 86400 0"},
	{"NS consul", "NS n1.node.consul., NS n2.rack.node.consul."},

	{"A concord", "NODATA"},
	{"A dc1.consul", "NODATA"},
	{"A service.concord", "NODATA"},
	{"A node.concord", "NODATA"},
	{"A addr.concord", "NODATA"},
	{"A rack.node.concord", "NODATA"},
	{"A _tcp.service.concord", "NODATA"},
	{"A _tcp.concord", "NODATA"},
	{"A 2.web.service.concord", "NODATA"},
	{"A down.service.concord", "NODATA"},
	{"SRV down.service.concord", "NODATA"},
	{"AAAA v2.web.service.concord", "NODATA"},
	{"AAAA mixed.service.concord", "NODATA"},
	{"CNAME web.service.concord", "NODATA"},
	{"TXT web.service.concord", "NODATA"},
	{"SRV 0a000001.addr.concord", "NODATA"},
	{"A 2.0.0.10.in-addr.arpa", "NODATA"},

	{"A nosuch.service.concord", "NXDOMAIN"},
	{"A v2.nosuch.service.concord", "NXDOMAIN"},
	{"SRV _nosuch._tcp.service.concord", "NXDOMAIN"},
	{"SRV _web._.service.concord", "NXDOMAIN"},
	{"A web.concord", "NXDOMAIN"},
	{"A web.service.dc2.consul", "NXDOMAIN"},
	{`A web\.service.concord`, "NXDOMAIN"},
	{"A n3.node.concord", "NXDOMAIN"},
	{"A 0a0000.addr.concord", "NXDOMAIN"},
	{"A 0a000001x.addr.concord", "NXDOMAIN"},

	{"A example.com", "REFUSED"},
	{"A web.service.xconcord", "REFUSED"},
	{`A web.service\.concord`, "REFUSED"},
	{"NS .", "REFUSED"},
	{"PTR 9.0.0.10.in-addr.arpa", "REFUSED"},
	{"PTR 0.0.10.in-addr.arpa", "REFUSED"},
	{"AXFR concord", "REFUSED"},
	{"IXFR concord", "REFUSED"},
	{"MAILB concord", "NOTIMP"},
	{"OPT concord", "FORMERR"},
}

func parseQuestion(text string) *dns.Msg {
	recordType, name, _ := strings.Cut(text, " ")
	return newQuery(name, dns.StringToType[recordType], 0)
}

func TestNames(t *testing.T) {
	s := newTestServer(newTestSource())
	for _, test := range nameTests {
		query := parseQuestion(test.question)
		response := ask(t, s, query, overUDP)
		got := dns.RcodeToString[response.Rcode]
		if got == "NOERROR" {
			got = recordsText(response.Answer)
			if got == "" {
				got = "NODATA"
			}
		}
		if got != test.want {
			t.Errorf("%s: got %s, want %s", test.question, got, test.want)
		}
		name, negative := query.Question[0].Name, got == "NODATA" || got == "NXDOMAIN"
		if hasSOA := len(response.Ns) == 1 && dns.IsSubDomain(response.Ns[0].(*dns.SOA).Hdr.Name, name); hasSOA != negative {
			t.Errorf("%s: the authority section is %v; want an SOA record: %t", test.question, response.Ns, negative)
		}
		if want := negative || len(response.Answer) > 0; response.Authoritative != want || response.RecursionAvailable || response.Truncated {
			t.Errorf("%s: got the flags %s; want AA=%t, and neither RA nor TC", test.question, &response.MsgHdr, want)
		}
		if response.Question[0].Name != name || slices.ContainsFunc(response.Answer, func(r dns.RR) bool { return r.Header().Name != name }) {
			t.Errorf("%s: the response does not repeat the name of the question:\n%v", test.question, response)
		}
	}
}

func TestAdditionalRecordsContainTheAddressesOfTargets(t *testing.T) {
	s := newTestServer(newTestSource())
	for question, want := range map[string]string{
		"SRV web.service.concord": webA + ", AAAA fd00::1",
		"NS concord":              "A 10.0.0.2, AAAA fd00::2",
	} {
		response := ask(t, s, parseQuestion(question), overUDP)
		if got := recordsText(response.Extra); got != want {
			t.Errorf("%s: got %s, want %s", question, got, want)
		}
		for _, record := range response.Extra {
			direct := ask(t, s, newQuery(record.Header().Name, record.Header().Rrtype, 0), overUDP)
			if got, want := recordsText(direct.Answer), recordsText([]dns.RR{record}); got != want {
				t.Errorf("%s: got %s, want %s", record.Header().Name, got, want)
			}
		}
	}
}

func extendedError(response *dns.Msg) int {
	for _, option := range response.IsEdns0().Option {
		if e, ok := option.(*dns.EDNS0_EDE); ok {
			return int(e.InfoCode)
		}
	}
	return -1
}

func TestMassFailureIsMarked(t *testing.T) {
	s := newTestServer(newTestSource())
	response := ask(t, s, newQuery("stale.service.concord", dns.TypeA, 1232), overUDP)
	if len(response.Answer) != 1 || extendedError(response) != 3 || response.Extra[0].Header().Rrtype != dns.TypeTXT {
		t.Errorf("want one address, Extended DNS Error 3 and a TXT record, got\n%v", response)
	}
	response = ask(t, s, newQuery("web.service.concord", dns.TypeA, 1232), overUDP)
	if len(response.Extra) != 1 || extendedError(response) != -1 {
		t.Errorf("want no mark for a healthy service, got\n%v", response)
	}
}

func TestServerFailureUntilTheSourceIsLoaded(t *testing.T) {
	loading, empty := newTestServer(&testSource{loading: true}), newTestServer(&testSource{empty: true})
	for name, want := range map[string]int{
		"web.service.concord": dns.RcodeServerFailure, "1.0.0.10.in-addr.arpa": dns.RcodeServerFailure, "example.com": dns.RcodeRefused,
	} {
		for _, s := range []*Server{loading, empty} {
			if got := ask(t, s, newQuery(name, dns.TypeA, 0), overUDP).Rcode; got != want {
				t.Errorf("%s, source %+v: got the response code %d, want %d", name, s.src, got, want)
			}
		}
	}
}

func TestTTLAppliesToPositiveAndNegativeResponses(t *testing.T) {
	s := newServer(Config{TTL: 7 * time.Second}, newTestSource())
	answer := ask(t, s, parseQuestion("A web.service.concord"), overUDP).Answer[0]
	soa := ask(t, s, parseQuestion("A nosuch.service.concord"), overUDP).Ns[0].(*dns.SOA)
	if answer.Header().Ttl != 7 || soa.Hdr.Ttl != 7 || soa.Minttl != 7 {
		t.Errorf("want the TTL 7, got %v and %v", answer, soa)
	}
}

// Each size of a service must result in a response that fits, that uses the space, and that has
// the flag TC exactly if UDP omits answers.
func TestResponsesFit(t *testing.T) {
	sizes := []int{100, 350, 400, 1000, 1500, 1700, 4090, 4100, 20_000}
	for n := range 80 {
		sizes = append(sizes, n+1)
	}
	for _, n := range sizes {
		service := largeService(n)
		service.MassFailure = n%2 == 0
		s := newTestServer(&testSource{services: map[string]*Service{"web": service}})
		for _, c := range []struct {
			via         delivery
			edns, limit int
		}{{overUDP, 0, 512}, {overUDP, 100, 512}, {overUDP, 700, 700}, {overUDP, 4096, 1232}, {overTCP, 512, 65535}} {
			for _, recordType := range []uint16{dns.TypeA, dns.TypeSRV} {
				packet := s.respond(netip.Addr{}, pack(t, newQuery("web.service.concord", recordType, uint16(c.edns))), nil, c.via)
				response := unpack(t, packet)
				answers := len(response.Answer)
				name := fmt.Sprintf("%d instances, type %d, %+v: %d answers in %d bytes", n, recordType, c, answers, len(packet))
				if len(packet) > c.limit || answers < n && len(packet) < c.limit*3/4 {
					t.Errorf("%s; want a response that fills the limit", name)
				}
				if want := answers < n && c.via == overUDP; response.Truncated != want {
					t.Errorf("%s; want TC=%t", name, want)
				}
				if recordType == dns.TypeSRV && answers < n && len(response.Extra) < answers {
					t.Errorf("%s; want an address for each target, got %d additional records", name, len(response.Extra))
				}
				if different := len(dns.Dedup(response.Answer, nil)); different != answers {
					t.Errorf("%s; only %d answers are different", name, different)
				}
			}
		}
	}
}

func TestEveryInstanceIsFirstEquallyOften(t *testing.T) {
	for _, n := range []int{3, 100} {
		s := newTestServer(&testSource{services: map[string]*Service{"web": largeService(n)}})
		counts := make(map[string]int)
		for range 100 * n {
			counts[ask(t, s, parseQuestion("A web.service.concord"), overUDP).Answer[0].(*dns.A).A.String()]++
		}
		for addr, count := range counts {
			// The bounds are more than seven standard deviations from the mean.
			if len(counts) != n || count < 30 || count > 190 {
				t.Fatalf("%s was first in %d responses, and %d of %d addresses were first; want about 100 for each", addr, count, len(counts), n)
			}
		}
	}
}

func TestIndexIsBuiltOnceAndFreedWithItsService(t *testing.T) {
	var cache indexCache
	service := largeService(100)
	if first, second := cache.records(service, "all"), cache.records(service, "all"); first != second || len(first.v4) != 100 {
		t.Fatalf("got the sets %p and %p with %d addresses, want one set with 100", first, second, len(first.v4))
	}
	runtime.KeepAlive(service)
	for deadline, found := time.Now().Add(time.Minute), true; found; {
		runtime.GC()
		found = false
		cache.indexes.Range(func(_, _ any) bool { found = true; return false })
		if time.Now().After(deadline) {
			t.Fatal("the cache retains the index of an unreachable service")
		}
	}
}

func BenchmarkRespond(b *testing.B) {
	for _, n := range []int{3, 100, 50_000} {
		s := newTestServer(&testSource{services: map[string]*Service{"web": largeService(n)}})
		for _, question := range []string{"A web.service.concord", "AAAA web.service.concord", "SRV all.web.service.concord"} {
			packet, buf := pack(b, parseQuestion(question)), make([]byte, 1<<14)
			s.respond(netip.Addr{}, packet, buf, overUDP)
			b.Run(fmt.Sprint(n, "/", strings.Fields(question)[0]), func(b *testing.B) {
				b.ReportAllocs()
				for b.Loop() {
					s.respond(netip.Addr{}, packet, buf, overUDP)
				}
			})
		}
	}
}

func TestDatacenter(t *testing.T) {
	s := newServer(Config{Datacenter: "EU-west"}, newTestSource())
	for name, want := range map[string]int{"eu-west.concord": dns.RcodeSuccess, "concord": dns.RcodeSuccess, "dc1.concord": dns.RcodeNameError} {
		if got := ask(t, s, parseQuestion("A web.service."+name), overUDP).Rcode; got != want {
			t.Errorf("web.service.%s: got the response code %d, want %d", name, got, want)
		}
	}
	for _, name := range []string{"a.b", "Service", "_tcp", "a b"} {
		if (Config{Datacenter: name}).Check() == nil {
			t.Errorf("the datacenter %q is accepted, want an error", name)
		}
	}
}
