package dnsapi

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"
)

// maxAliases is the maximum number of CNAME records that the server follows for one query.
const maxAliases = 8

func (s *Server) answer(r *response) {
	question := r.Question[0]
	r.Rcode = checkQuestion(question)
	if r.Rcode != dns.RcodeSuccess {
		return
	}
	r.name = question.Name
	labels := splitName(r.name)
	rest, domain := s.findDomain(labels)
	addr, reverse := parseReverse(labels)
	stale := !s.src.Current()
	if stale {
		// Do not let resolvers cache outdated records, because the next query may reach a member
		// with current data.
		r.ttl = 0
	}
	switch {
	case domain == "" && !reverse:
		r.refuse()
	case !s.hasData():
		r.Rcode = dns.RcodeServerFailure
		r.explain(dns.ExtendedErrorCodeNotReady, "the member has not loaded the services")
	case stale && r.currentOnly:
		r.failStale()
	case domain == "":
		s.answerReverse(r, addr)
	default:
		s.answerWithAliases(r, rest, domain)
	}
	if stale && r.Authoritative {
		r.markStale()
	}
}

func (s *Server) hasData() bool {
	if !s.initialized.Load() {
		if !s.src.Initialized() {
			return false
		}
		s.initialized.Store(true)
	}
	return s.src.Loaded()
}

// answerWithAliases answers a query for a name in the given domain. It follows CNAME records as
// long as they point into a domain of this server (RFC 1034, 4.3.2). The response code and the SOA
// record refer to the last name in that chain (RFC 6604).
func (s *Server) answerWithAliases(r *response, labels []string, domain string) {
	for r.aliases <= maxAliases {
		if !s.answerInDomain(r, labels, domain) && !s.hasDomainBelow(r.name) {
			r.Rcode = dns.RcodeNameError
		}
		target, targetDomain := r.newAlias(), ""
		if target != "" {
			labels, targetDomain = s.findDomain(splitName(target))
		}
		if targetDomain == "" {
			r.finish(domain+".", domain)
			return
		}
		r.name, domain = target, targetDomain
		r.aliases++
	}
	r.Rcode, r.Answer, r.Extra = dns.RcodeServerFailure, nil, nil
	r.explain(dns.ExtendedErrorCodeOther, "the host names of the instances form a loop or a long chain")
}

// hasDomainBelow reports whether the given absolute DNS name is an ancestor of one of the server's
// domains. For example, "example." is an ancestor of "concord.example".
func (s *Server) hasDomainBelow(name string) bool {
	suffix := "." + lowerASCII(strings.TrimSuffix(name, "."))
	return slices.ContainsFunc(s.cfg.Domains, func(domain string) bool { return strings.HasSuffix(domain, suffix) })
}

func checkQuestion(q dns.Question) int {
	switch q.Qtype {
	case dns.TypeOPT, dns.TypeTSIG:
		return dns.RcodeFormatError
	case dns.TypeMAILA, dns.TypeMAILB, dns.TypeTKEY:
		return dns.RcodeNotImplemented
	case dns.TypeAXFR, dns.TypeIXFR:
		return dns.RcodeRefused
	}
	if q.Qclass != dns.ClassINET && q.Qclass != dns.ClassANY {
		return dns.RcodeRefused
	}
	return dns.RcodeSuccess
}

// findDomain splits a DNS name into its leading labels and the longest matching domain of this
// server. For example, web.service.concord gives [web service] and "concord". If no domain matches,
// the returned domain is empty.
func (s *Server) findDomain(labels []string) (rest []string, domain string) {
	for _, candidate := range s.cfg.Domains {
		if before, ok := cutDomain(labels, candidate); ok && len(candidate) > len(domain) {
			rest, domain = before, candidate
		}
	}
	return rest, domain
}

// answerInDomain adds the DNS records for a name in the given domain, and reports whether the name
// exists.
func (s *Server) answerInDomain(r *response, labels []string, domain string) (exists bool) {
	if len(labels) == 0 {
		s.answerApex(r, domain)
		return true
	}
	if rest, last := cutLast(labels); last == s.cfg.Datacenter {
		labels = rest
		if len(labels) == 0 {
			return true
		}
	}
	// A parent name such as "service.DOMAIN" exists although it has no records. NXDOMAIN would stop
	// resolvers from querying the names below it (RFC 8020, RFC 9156).
	switch rest, kind := cutLast(labels); {
	case kind == "service":
		return len(rest) == 0 || s.answerService(r, rest, domain)
	case kind == "node" || kind == "member":
		return len(rest) == 0 || s.answerMember(r, strings.Join(rest, "."), domain)
	case kind == "addr":
		return len(rest) == 0 || answerAddr(r, strings.Join(rest, "."), domain)
	case strings.HasPrefix(labels[0], "_"):
		return s.answerRFC2782(r, labels, domain)
	}
	return false
}

// answerService answers a query for [TAG.]NAME.service.DOMAIN. An unknown tag does not cause
// NXDOMAIN, because the instances with that tag may just be down.
func (s *Server) answerService(r *response, labels []string, domain string) (exists bool) {
	tag, name := cutLast(labels)
	return s.addService(r, name, strings.Join(tag, "."), domain) ||
		strings.HasPrefix(labels[0], "_") && s.answerRFC2782(r, labels, domain)
}

func (s *Server) answerRFC2782(r *response, labels []string, domain string) (exists bool) {
	name, tag, ok := parseRFC2782(labels)
	r.rfc2782 = true
	return len(labels) == 1 || ok && s.addService(r, name, tag, domain)
}

func (s *Server) addService(r *response, name, tag, domain string) (exists bool) {
	service := s.src.Service(name)
	if service == nil {
		return false
	}
	if service.MassFailure {
		r.markMassFailure()
	}
	set := s.indexes.records(service, tag)
	r.noEndpoints = len(set.targets) == 0
	r.unknownTag = set.unknownTag
	r.addRecords(set, domain)
	return true
}

func (s *Server) answerMember(r *response, name, domain string) (exists bool) {
	var endpoints []Endpoint
	for _, member := range s.src.Members() {
		if own := lowerASCII(member.Name); own == name {
			endpoints, exists = append(endpoints, member.Endpoints...), true
		} else if strings.HasSuffix(own, "."+name) {
			exists = true
		}
	}
	r.addRecords(newRecordSet(endpoints), domain)
	return exists
}

func answerAddr(r *response, digits, domain string) (exists bool) {
	addr, ok := parseHexAddr(digits)
	if ok && r.Question[0].Qtype != dns.TypeSRV {
		r.addRecords(newRecordSet([]Endpoint{{Addr: addr}}), domain)
	}
	return ok
}

// answerApex answers for the domain itself. The name servers of the domain are the members.
func (s *Server) answerApex(r *response, domain string) {
	switch r.Question[0].Qtype {
	case dns.TypeSOA, dns.TypeANY:
		r.addAnswer(r.soa(r.name, domain))
	case dns.TypeNS:
		var addresses []dns.RR
		listed := make(map[string]bool)
		for member := range shuffled(s.src.Members()) {
			name, ok := joinName(member.Name, "node", domain)
			set := newRecordSet(member.Endpoints)
			if set.isAlias() { // the name of a name server must not be an alias (RFC 2181, 10.3)
				name, ok = set.targets[0].host, true
			}
			if ok && !listed[name] && r.addAnswer(&dns.NS{Hdr: r.header(r.name, dns.TypeNS), Ns: name}) {
				listed[name] = true
				for _, addr := range slices.Concat(set.v4, set.v6) {
					addresses = append(addresses, r.address(name, addr))
				}
			}
		}
		for _, record := range addresses {
			if r.reserve(dns.Len(record)) {
				r.Extra = append(r.Extra, record)
			}
		}
	}
}

// answerReverse answers a reverse DNS query. The server treats each address of a member or service
// instance as a separate DNS zone.
func (s *Server) answerReverse(r *response, addr netip.Addr) {
	q, domain := r.Question[0], s.cfg.Domains[0]
	var members []string
	for _, member := range s.src.Members() {
		if slices.ContainsFunc(member.Endpoints, func(e Endpoint) bool { return e.Addr.Unmap().WithZone("") == addr }) {
			members = append(members, member.Name)
		}
	}
	services := s.src.ServicesAt(addr)
	if len(members)+len(services) == 0 {
		r.refuse()
		return
	}
	switch q.Qtype {
	case dns.TypePTR, dns.TypeANY:
		r.addPointers(members, "node", domain)
		r.addPointers(services, "service", domain)
	case dns.TypeSOA:
		r.addAnswer(r.soa(q.Name, domain))
	}
	r.finish(q.Name, domain)
}
