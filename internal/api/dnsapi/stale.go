package dnsapi

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/miekg/dns"

	"github.com/concord-kv/concord/internal/keys/retry"
)

// A member without a leader cannot know whether it is cut off from a healthy cluster, or whether no member has a leader.
// Such a member therefore delays its responses, so that resolvers use its records only if no other member has newer records.
const (
	// staleDelay is the delay of a response from a member without a leader. dnsmasq and HAProxy only need the response of
	// another member to arrive first. Unbound avoids a server that is 400 ms slower than the fastest server. The delay is
	// below one second, because many clients wait only that long.
	staleDelay = 700 * time.Millisecond
	// maxDelayed is the maximum number of queries whose responses are delayed at the same time. To limit its memory use, the server
	// drops further queries.
	maxDelayed = 8192
	staleText  = "the member has no leader"
)

// CurrentOnlyOption is the code of an EDNS0 option from the range for local use (RFC 6891, 9). A member without a leader
// rejects a UDP query with this option at once, instead of delaying the response. CoreDNS needs this option, because CoreDNS
// would wait for the delayed response.
const CurrentOnlyOption = 65100

func wantsCurrentOnly(opt *dns.OPT, via delivery) bool {
	isOption := func(option dns.EDNS0) bool { return option.Option() == CurrentOnlyOption }
	return via == overUDP && opt != nil && slices.ContainsFunc(opt.Option, isOption)
}

// mustDelay reports whether the response to a packet must be delayed by [staleDelay], because this member's data may be outdated.
func (s *Server) mustDelay(packet []byte, via delivery) bool {
	defer s.recoverPanic()
	if len(packet) < headerSize || s.src.Current() || !s.hasData() {
		return false
	}
	_, opt, wellFormed := decodeQuery(packet)
	return wellFormed && !wantsCurrentOnly(opt, via)
}

// delay waits for staleDelay in a goroutine of wg, and then calls respond with a copy of packet. Because the response is built
// after the wait, it contains current data if a leader was elected in the meantime.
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

// markStale marks the response of a member without a leader as possibly outdated. If the name does not exist or has no instances, the
// response becomes an error instead, because other members may know a newer registration.
func (r *response) markStale() {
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
