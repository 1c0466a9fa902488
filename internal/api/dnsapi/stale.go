package dnsapi

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/miekg/dns"

	"github.com/concord-kv/concord/internal/keys/retry"
)

// These constants control how a member without a leader answers DNS queries. Its records may be
// stale, so it delays its answers to make resolvers prefer other members. It does not refuse to
// answer, because the other members may have no leader either.
const (
	// staleDelay is how long a member without a leader delays its DNS responses, so that resolvers
	// prefer other members. The value suits common clients:
	//   - dnsmasq and HAProxy take the first response, so any delay works.
	//   - Unbound avoids a server that is 400 ms slower than the fastest.
	//   - Many clients time out after one second.
	staleDelay = 700 * time.Millisecond
	// maxDelayed is the maximum number of queries whose responses are delayed at the same time. To
	// limit its memory use, the server drops further queries.
	maxDelayed = 8192
	staleText  = "the member has no leader"
)

// CurrentOnlyOption is an EDNS0 option with which a DNS client says: "If you have no leader, fail
// at once." Without it, CoreDNS would wait for the member's delayed answer; see [staleDelay].
//
// The code is from the range for local use (RFC 6891, section 9).
const CurrentOnlyOption = 65100

func wantsCurrentOnly(opt *dns.OPT, via delivery) bool {
	isOption := func(option dns.EDNS0) bool { return option.Option() == CurrentOnlyOption }
	return via == overUDP && opt != nil && slices.ContainsFunc(opt.Option, isOption)
}

// mustDelay reports whether the response to a packet must be delayed by [staleDelay], because this
// member's data may be outdated.
func (s *Server) mustDelay(packet []byte, via delivery) bool {
	defer s.recoverPanic()
	if len(packet) < headerSize || s.src.Current() || !s.hasData() {
		return false
	}
	_, opt, wellFormed := decodeQuery(packet)
	return wellFormed && !wantsCurrentOnly(opt, via)
}

// delay waits for staleDelay in a goroutine of wg, and then calls respond with a copy of packet.
// Because the response is built after the wait, it contains current data if a leader was elected in
// the meantime.
func (s *Server) delay(ctx context.Context, wg *sync.WaitGroup, packet []byte, respond func(packet []byte)) {
	if len(packet) > maxUDPSize { // no real query is so long
		return
	}
	select {
	case s.delayed <- struct{}{}:
	default:
		s.warn("DNS server drops queries, because the member has no leader and too many responses are delayed")
		return
	}
	packet = slices.Clone(packet)
	wg.Go(func() {
		defer func() { <-s.delayed }()
		if retry.Sleep(ctx, staleDelay) {
			respond(packet)
		}
	})
}

// markStale marks a DNS response as possibly outdated, because this member has no leader.
func (r *response) markStale() {
	// Turn a "not found" response into an error. This member's data may be stale, so the service
	// may have been registered without its knowledge.
	if r.Rcode == dns.RcodeNameError || r.noEndpoints {
		r.failStale()
		return
	}
	r.explain(dns.ExtendedErrorCodeStaleAnswer, staleText)
}

func (r *response) failStale() {
	r.Rcode, r.Authoritative, r.Truncated = dns.RcodeServerFailure, false, false
	r.Answer, r.Ns, r.Extra = nil, nil, nil
	r.explain(dns.ExtendedErrorCodeNotReady, staleText)
}
