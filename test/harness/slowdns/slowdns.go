// Package slowdns makes lookups slow, as if the first of two name servers were down.
package slowdns

import (
	"context"
	"net"
	"strings"
	"time"

	"github.com/miekg/dns"
)

const (
	// Host resolves to 127.0.0.1 after the delay.
	Host = "known" + domain
	// Unknown fails after the delay. Names of other domains fail at once.
	Unknown = "unknown" + domain

	domain = ".slow.test"
	delay  = 3500 * time.Millisecond
)

// Install replaces [net.DefaultResolver]. Call it in TestMain: a later call is a data race.
func Install() {
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		client, server := net.Pipe()
		go respond(ctx, &dns.Conn{Conn: server})
		return patientConn{client}, nil
	}}
}

// patientConn ignores the timeout in this machine's resolv.conf.
type patientConn struct{ net.Conn }

func (patientConn) SetDeadline(time.Time) error { return nil }

func respond(ctx context.Context, conn *dns.Conn) {
	defer conn.Close()
	query, err := conn.ReadMsg()
	if err != nil {
		return
	}
	question := query.Question[0]
	if strings.HasSuffix(question.Name, dns.Fqdn(domain)) {
		select {
		case <-time.After(delay):
		case <-ctx.Done():
		}
	}
	response := new(dns.Msg).SetReply(query)
	response.Authoritative = true
	switch {
	case question.Name != dns.Fqdn(Host):
		response.Rcode = dns.RcodeNameError
	case question.Qtype == dns.TypeA:
		header := dns.RR_Header{Name: question.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}
		response.Answer = []dns.RR{&dns.A{Hdr: header, A: net.IPv4(127, 0, 0, 1)}}
	}
	_ = conn.WriteMsg(response) // the client may have given up
}
