package dnsapi

import (
	"math/rand/v2"
	"net/netip"

	"github.com/miekg/dns"
)

// massFailureText tells DNS clients that most instances of a service have failed, and that the
// answer lists the last healthy ones. It is sent in a TXT record and an Extended DNS Error.
const massFailureText = "mass failure: last healthy set"

func (r *response) refuse() {
	r.Rcode = dns.RcodeRefused
	r.explain(dns.ExtendedErrorCodeNotAuthoritative, "")
}

// finish completes an authoritative DNS response.
func (r *response) finish(zone, domain string) {
	r.Authoritative = true
	if len(r.Answer) > r.aliases || r.Truncated {
		return
	}
	// There is no answer. Add the zone's SOA record, which tells resolvers how long to cache that
	// fact (RFC 2308).
	if soa := r.soa(zone, domain); r.reserve(dns.Len(soa)) {
		r.Ns = []dns.RR{soa}
	} else {
		r.Truncated = true
	}
}

// soa returns the SOA record of a zone. The serial number and the intervals are constant, because
// the server has no secondary servers.
func (r *response) soa(zone, domain string) dns.RR {
	return &dns.SOA{
		Hdr: r.header(zone, dns.TypeSOA), Ns: domain + ".", Mbox: "hostmaster." + domain + ".",
		Serial: 1, Refresh: 3600, Retry: 600, Expire: 86400, Minttl: r.ttl,
	}
}

// markMassFailure warns the DNS client that the listed instances may be down, because most
// instances of the service have just failed. It adds the Extended DNS Error "Stale Answer" and a
// TXT record.
func (r *response) markMassFailure() {
	r.explain(dns.ExtendedErrorCodeStaleAnswer, massFailureText)
	record := &dns.TXT{Hdr: r.header(r.name, dns.TypeTXT), Txt: []string{massFailureText}}
	if r.Question[0].Qtype == dns.TypeTXT {
		r.addAnswer(record)
	} else if r.reserve(recordSize(record)) {
		r.Extra = append(r.Extra, record)
	}
}

// addRecords adds the records of set that have the type of the question. For the type ANY,
// addRecords adds only one type (RFC 8482).
func (r *response) addRecords(set *recordSet, domain string) {
	switch q := r.Question[0]; {
	case q.Qtype == dns.TypeSRV, q.Qtype == dns.TypeANY && r.rfc2782 && set.isAlias():
		r.addTargets(set.targets, domain)
	case q.Qtype != dns.TypeA && q.Qtype != dns.TypeAAAA && q.Qtype != dns.TypeCNAME && q.Qtype != dns.TypeANY:
	case set.isAlias() && !r.rfc2782:
		r.addAlias(set.targets[rand.IntN(len(set.targets))].host) // a name can have only one CNAME record
	case q.Qtype == dns.TypeA || q.Qtype == dns.TypeANY && len(set.v4) > 0:
		r.addAddresses(set.v4)
	case q.Qtype != dns.TypeCNAME:
		r.addAddresses(set.v6)
	}
}

// addAlias adds a CNAME record with a TTL of 0, so that resolvers do not cache it. A cached CNAME
// would also redirect SRV queries for r.name to the target. That would hide the SRV records of
// r.name itself.
func (r *response) addAlias(target string) {
	record := &dns.CNAME{Hdr: r.header(r.name, dns.TypeCNAME), Target: target}
	record.Hdr.Ttl = 0
	r.addAnswer(record)
}

// newAlias returns the CNAME target that the server should look up next, or "" if there is none to
// follow.
func (r *response) newAlias() string {
	if qtype := r.Question[0].Qtype; len(r.Answer) == r.aliases || qtype == dns.TypeCNAME || qtype == dns.TypeANY {
		return ""
	}
	if record, ok := r.Answer[r.aliases].(*dns.CNAME); ok {
		return record.Target
	}
	return ""
}

func (r *response) addAddresses(addrs []netip.Addr) {
	for addr := range shuffled(addrs) {
		if !r.addAnswer(r.address(r.name, addr)) {
			return
		}
	}
}

// address returns an A or AAAA record.
func (r *response) address(name string, addr netip.Addr) dns.RR {
	if addr.Is4() {
		return &dns.A{Hdr: r.header(name, dns.TypeA), A: addr.AsSlice()}
	}
	return &dns.AAAA{Hdr: r.header(name, dns.TypeAAAA), AAAA: addr.AsSlice()}
}

// addTargets adds an SRV record for each target, and puts the targets' IP addresses into the
// additional section.
func (r *response) addTargets(targets []target, domain string) {
	// If not all SRV records fit, the response gets a random subset of them, each with its IP
	// address.
	complete := targetsFit(targets, domain, r.limit-r.size)
	seen := make(map[netip.Addr]bool)
	var addresses []dns.RR
	for t := range shuffled(targets) {
		srv := &dns.SRV{Hdr: r.header(r.name, dns.TypeSRV), Priority: 1, Weight: t.weight, Port: t.port, Target: t.host}
		var address dns.RR
		if t.addr.IsValid() {
			srv.Target = addrName(t.addr, domain)
			if !seen[t.addr] {
				seen[t.addr], address = true, r.address(srv.Target, t.addr)
			}
		}
		if !complete && address != nil && !r.reserve(r.additionalSize(address)) || !r.addAnswer(srv) {
			r.Truncated = true
			break
		}
		if address != nil {
			addresses = append(addresses, address)
		}
	}
	// Omit the IP addresses for which there is no room. The client can query them separately.
	for _, address := range addresses {
		if !complete || r.reserve(r.additionalSize(address)) {
			r.Extra = append(r.Extra, address)
		}
	}
}

func targetsFit(targets []target, domain string, space int) bool {
	const fixedSize = 19 // name pointer, record header, priority, weight, port, and the end of the target
	for _, t := range targets {
		space -= fixedSize + len(t.host)
		if t.addr.IsValid() {
			space -= t.addr.BitLen()/4 + len(".addr.") + len(domain) + len(".")
		}
		if space < 0 {
			return false
		}
	}
	return true
}

// additionalSize returns the maximum encoded size of the A or AAAA record for an SRV target.
func (r *response) additionalSize(record dns.RR) int {
	// Use the record's compressed size if the message is still below 16 KiB. A DNS compression
	// pointer cannot refer to a name beyond that offset.
	if r.size < 1<<14-maxName {
		return recordSize(record)
	}
	return dns.Len(record)
}

// addPointers adds a PTR record with the target NAME.KIND.DOMAIN for each name.
func (r *response) addPointers(names []string, kind, domain string) {
	for name := range shuffled(names) {
		name, ok := joinName(name, kind, domain)
		if ok && !r.addAnswer(&dns.PTR{Hdr: r.header(r.name, dns.TypePTR), Ptr: name}) {
			return
		}
	}
}
