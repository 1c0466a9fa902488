package dnsapi

import (
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
)

// refusalInterval is the minimum time between two calls of [Config.Refused], so that a flood of
// queries stays cheap.
const refusalInterval = 10 * time.Millisecond

func (s *Server) countRefusal(client netip.Addr, question, reason, cause, next string, commands ...string) {
	now, due := time.Since(s.started), s.nextRefusal.Load()
	if s.cfg.Refused == nil || int64(now) < due || !s.nextRefusal.CompareAndSwap(due, int64(now+refusalInterval)) {
		return
	}
	r := &diagnosis.Refusal{Reason: "DNS_" + reason, What: "DNS queries", Cause: cause, Next: next, Kind: kinds.StrayRequests}
	r.Command = strings.Join(commands, "\n")
	if question != "" {
		r.Detail = "it asks for " + question
	}
	s.cfg.Refused(&net.UDPAddr{IP: client.AsSlice()}, r)
}

// countError counts a response unless it is normal for a healthy client. Only the detail repeats
// the question, which can name a service.
func (s *Server) countError(client netip.Addr, r *response) {
	if r.Rcode == dns.RcodeSuccess && !r.unknownTag {
		return
	}
	code := dns.RcodeToString[r.Rcode]
	switch {
	case strings.HasSuffix(lowerASCII(r.name), ".arpa."): // an unknown address
	case r.Rcode == dns.RcodeSuccess:
		s.countRefusal(client, r.name, "EMPTY", "the answers are empty, because no healthy instance of the service has the tag in the name",
			"correct the name in the client, or register an instance with this tag; the list shows the tags", "concord service ls")
	case r.Rcode == dns.RcodeNameError:
		s.countRefusal(client, r.name, code, "their names do not exist (NXDOMAIN): the service or datacenter is unknown",
			"ignore this if the client only tries its search suffixes; otherwise compare its names with --dns-datacenter and the services",
			"concord service ls")
	case r.Rcode == dns.RcodeRefused && r.name != "":
		s.countRefusal(client, r.name, code, "their names are outside the served domains ("+strings.Join(s.cfg.Domains, ", ")+")",
			"ignore this if the client only tries its search suffixes, or let it send only queries for the served domains; "+
				"if Concord should answer for the whole domain, add it to --dns-domain of every member")
	default:
		s.countRefusal(client, r.name, code, strings.TrimSuffix("the response is "+code+": "+r.explanation, ": "),
			"check the queries of this client, and the instances of the services that it asks for")
	}
}
