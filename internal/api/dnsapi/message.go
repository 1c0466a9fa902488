package dnsapi

import (
	"encoding/binary"
	"net/netip"

	"github.com/miekg/dns"
)

// delivery determines the size limit of a response.
type delivery int

const (
	overUDP delivery = iota
	overTCP
	overLimit // UDP above the rate limit: the response has no records
)

const (
	headerSize = 12
	// maxUDPSize is the maximum size of a UDP response. To avoid IP fragmentation, it is the
	// minimum MTU of IPv6, minus the IPv6 and UDP headers.
	maxUDPSize = 1232
	// maxQueryRecords is the maximum number of resource records in a query. It limits the work to
	// decode a query. A real query has at most an SOA record (IXFR), an OPT record and a signature.
	maxQueryRecords = 3
)

// respond returns the response to a packet, or nil if the packet must not have a response. The
// result uses buf if buf is large enough.
func (s *Server) respond(client netip.Addr, packet, buf []byte, via delivery) []byte {
	defer s.recoverPanic()
	const responseFlag = 0x80 // QR, in the third byte
	if len(packet) < headerSize || packet[2]&responseFlag != 0 {
		return nil
	}
	query, opt, wellFormed := decodeQuery(packet)
	r := newResponse(query, opt, via)
	r.ttl = uint32(s.cfg.TTL.Seconds())
	switch {
	case query.Opcode != dns.OpcodeQuery:
		r.Rcode = dns.RcodeNotImplemented
	case !wellFormed:
		r.Rcode = dns.RcodeFormatError
	case opt != nil && opt.Version() != 0:
		r.Rcode = dns.RcodeBadVers
	case via == overLimit:
		r.Truncated = true
		r.Authoritative = true // glibc discards an empty response without AA or RA before it reads TC
	default:
		s.answer(r)
	}
	s.countError(client, r)
	if r.opt != nil {
		r.Extra = append(r.Extra, r.opt)
	}
	// The truncation flag (TC) makes a client retry over TCP (RFC 1035), so it is useless over TCP.
	r.Truncated = r.Truncated && via != overTCP
	response, err := r.PackBuffer(buf)
	if err != nil {
		s.warn("DNS server cannot encode a response", "question", r.Question, "error", err)
		return nil
	}
	return response
}

// decodeQuery decodes a DNS packet that has a complete header. For a malformed packet, query
// contains only the parts that can be copied to the error response.
func decodeQuery(packet []byte) (query *dns.Msg, opt *dns.OPT, wellFormed bool) {
	count := func(section int) int { return int(binary.BigEndian.Uint16(packet[4+2*section:])) }
	questions, records := count(0), count(1)+count(2)+count(3)
	if questions > 1 || records > maxQueryRecords {
		packet = packet[:headerSize]
	}
	query = new(dns.Msg)
	wellFormed = query.Unpack(packet) == nil && len(query.Answer)+len(query.Ns)+len(query.Extra) == records
	// Unpack accepts a truncated question without QCLASS, so check the class here.
	if len(query.Question) != 1 || query.Question[0].Qclass == 0 {
		query.Question, wellFormed = nil, false
	}
	for _, record := range query.Extra {
		if found, ok := record.(*dns.OPT); ok {
			wellFormed = wellFormed && opt == nil && found.Hdr.Name == "." // RFC 6891, 6.1.1
			opt = found
		}
	}
	return query, opt, wellFormed
}

// response is a DNS response under construction.
type response struct {
	dns.Msg
	opt *dns.OPT // nil if the client does not support EDNS0
	ttl uint32
	// name is the DNS name for which the next answer records are added. It is the name in the
	// question, or the target of the last CNAME record that the server has followed.
	name string
	// aliases counts the CNAME records that the server has followed so far. They are the first
	// records in Answer.
	aliases int
	// rfc2782 is true if the queried name looks like _web._tcp (RFC 2782). Never answer such a
	// query with a CNAME: resolvers would follow it and return another name's SRV records.
	rfc2782 bool
	// currentOnly means that the client prefers an error to records that can be outdated.
	currentOnly bool
	// noEndpoints is true if the queried service has no healthy instance that matches the query.
	noEndpoints bool
	unknownTag  bool // see [recordSet]
	// explanation is the text of the Extended DNS Error, also for a client without EDNS0.
	explanation string
	// limit is the maximum size of the response in bytes. size is an upper bound for the current
	// size.
	limit, size int
}

func newResponse(query *dns.Msg, opt *dns.OPT, via delivery) *response {
	r := &response{limit: dns.MinMsgSize, currentOnly: wantsCurrentOnly(opt, via)}
	r.SetReply(query)
	if opt != nil {
		r.opt = &dns.OPT{Hdr: dns.RR_Header{Name: ".", Rrtype: dns.TypeOPT}}
		r.opt.SetUDPSize(maxUDPSize)
		r.opt.SetDo(opt.Do())
		r.limit = min(max(int(opt.UDPSize()), dns.MinMsgSize), maxUDPSize)
		r.size = dns.Len(r.opt)
	}
	if via == overTCP {
		r.limit = dns.MaxMsgSize
	}
	r.size += r.Len()
	r.Compress = true
	return r
}

// explain adds an Extended DNS Error (RFC 8914) if the client supports EDNS0.
func (r *response) explain(code uint16, text string) {
	const fixedSize = 6 // option code, option length and error code
	r.explanation = text
	if r.opt != nil && r.reserve(fixedSize+len(text)) {
		r.opt.Option = append(r.opt.Option, &dns.EDNS0_EDE{InfoCode: code, ExtraText: text})
	}
}

// reserve reserves space in the DNS response. It returns false, and reserves nothing, if the
// response would exceed its size limit.
func (r *response) reserve(size int) bool {
	if r.size+size > r.limit {
		return false
	}
	r.size += size
	return true
}

// header returns the header of a record.
func (r *response) header(name string, recordType uint16) dns.RR_Header {
	return dns.RR_Header{Name: name, Rrtype: recordType, Class: dns.ClassINET, Ttl: r.ttl}
}

// recordSize returns an upper bound for the encoded size of a DNS record, in bytes. It assumes that
// DNS name compression shortens the record's name to two bytes.
func recordSize(record dns.RR) int {
	const compressedHeaderSize = 12
	return dns.Len(record) - dns.Len(record.Header()) + compressedHeaderSize
}

// addAnswer adds a record whose owner is r.name. If the record does not fit, addAnswer
// marks the response as truncated and returns false.
func (r *response) addAnswer(record dns.RR) bool {
	if !r.reserve(recordSize(record)) {
		r.Truncated = true
		return false
	}
	r.Answer = append(r.Answer, record)
	return true
}
