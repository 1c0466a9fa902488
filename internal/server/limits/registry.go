package limits

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/kv"
)

const (
	// maxCallers and maxTokens keep a callerRegistry at about 16 MiB.
	//
	// Callers with open streams can exceed maxCallers. Their number is still bounded, because each
	// needs a connection.
	maxCallers, maxTokens = 1 << 14, 1 << 15
	// evictionSample is how many callers are compared when the callerRegistry is full and must drop
	// one. The caller with the fewest requests is dropped.
	evictionSample = 16
	// rateInterval is the period over which each caller's request rate is measured.
	rateInterval = 2 * time.Second
	// forgetAfter is the time after which an inactive caller is removed.
	forgetAfter = time.Hour
	// lookupTimeout is the timeout for verifying a token that the server has not seen before. This
	// verification blocks while the cluster has no quorum. A long timeout would then delay even the
	// requests that work without a quorum.
	lookupTimeout = time.Second
	addressPrefix = "address:"
)

// caller contains the counters of a user, an access token, or the anonymous clients at one address.
type caller struct {
	key  uint64
	name string

	requests, rejected, streams, watches atomic.Int64
	lastRejection, lastDelay, lastShed   logTime
	lastRecord                           logTime

	cost
	// These fields explain a request until its refusal is counted. The error must not do that.
	denial, failedLogin atomic.Pointer[string]

	// Guarded by callerRegistry.mu.
	measured kv.CallerUsage // the totals and rates at the last measurement
	inactive time.Duration
}

func (c *caller) hasStreams() bool { return c.streams.Load()+c.watches.Load() > 0 }

// sender describes who has sent a request. If the caller used an access token, the field mark
// identifies this token (see [kv.TokenID.Mark]). Otherwise mark is 0.
type sender struct {
	*caller
	mark  uint64
	class class
	from  gate.Origin
	// resumes is true for the calls with which an etcd client restores its watches and leases after
	// a reconnection. A refusal would end the watches for good, so a rate limit delays these calls.
	resumes bool
}

// verifiedToken caches the result of verifying a token. The field key identifies the token's owner
// in the callerRegistry. The field mark is the short ID of an access token ([kv.TokenID.Mark]), or
// 0 for other tokens.
type verifiedToken struct{ key, mark uint64 }

// callerRegistry tracks the clients that have recently sent requests to the server.
type callerRegistry struct {
	mu       sync.RWMutex
	byKey    map[uint64]*caller
	tokens   map[uint64]verifiedToken // by the hash of a login token or access token
	measured time.Time
}

func newCallerRegistry() *callerRegistry {
	return &callerRegistry{byKey: map[uint64]*caller{}, tokens: map[uint64]verifiedToken{}, measured: time.Now()}
}

// get returns the caller with the given key. If there is none, it adds one, and only then calls
// name() to get its name.
func (r *callerRegistry) get(key uint64, name func() string) *caller {
	r.mu.RLock()
	c := r.byKey[key]
	r.mu.RUnlock()
	if c != nil {
		return c
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	c = r.byKey[key]
	if c == nil {
		for len(r.byKey) >= maxCallers && r.evict() {
		}
		c = &caller{key: key, name: name()}
		r.byKey[key] = c
	}
	return c
}

// evict removes one caller from the registry, and reports whether it could. It examines a random
// sample of callers, and chooses the one with the fewest requests. It never removes a caller with
// open streams.
func (r *callerRegistry) evict() bool {
	var least *caller
	examined := 0
	for _, c := range r.byKey {
		if !c.hasStreams() && (least == nil || c.requests.Load() < least.requests.Load()) {
			least = c
		}
		examined++
		if examined == evictionSample {
			break
		}
	}
	if least != nil {
		delete(r.byKey, least.key)
	}
	return least != nil
}

// ofToken returns the caller that uses the token with the given hash. It returns the zero value if
// addToken has not registered this token.
func (r *callerRegistry) ofToken(hash uint64) sender {
	r.mu.RLock()
	defer r.mu.RUnlock()
	t := r.tokens[hash]
	return sender{caller: r.byKey[t.key], mark: t.mark}
}

func (r *callerRegistry) addToken(hash uint64, s sender) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for random := range r.tokens {
		if len(r.tokens) < maxTokens {
			break
		}
		delete(r.tokens, random)
	}
	r.tokens[hash] = verifiedToken{s.key, s.mark}
}

// measure computes the request rate of each caller, and removes callers that have long been
// inactive. It does nothing if less than rateInterval has passed since the previous measurement.
func (r *callerRegistry) measure(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	passed := now.Sub(r.measured)
	if passed < rateInterval {
		return
	}
	r.measured = now
	for key, c := range r.byKey {
		requests, rejected := c.requests.Load(), c.rejected.Load()
		c.measured = kv.CallerUsage{
			Requests: requests, RequestRate: float64(requests-c.measured.Requests) / passed.Seconds(),
			Rejected: rejected, RejectedRate: float64(rejected-c.measured.Rejected) / passed.Seconds(),
			Cost: c.measure(c.measured.Cost, passed),
		}
		c.inactive += passed
		if c.measured.RequestRate > 0 || c.hasStreams() {
			c.inactive = 0
		} else if c.inactive >= forgetAfter {
			delete(r.byKey, key)
		}
	}
}

// Callers returns the usage statistics of each recent caller, such as its numbers of requests,
// streams and watches, in any order.
func (l *Limits) Callers() []kv.CallerUsage {
	l.callers.mu.RLock()
	defer l.callers.mu.RUnlock()
	all := make([]kv.CallerUsage, 0, len(l.callers.byKey))
	for _, c := range l.callers.byKey {
		u := c.measured
		u.Name, u.Requests, u.Rejected, u.Streams, u.Watches = c.name, c.requests.Load(), c.rejected.Load(), c.streams.Load(), c.watches.Load()
		u.Cost = c.report(u.Cost)
		all = append(all, u)
	}
	return all
}

// identify returns the sender whose limits apply to a request. A client without valid credentials
// is identified by its address.
func (l *Limits) identify(ctx context.Context, c gate.Client) sender {
	s := l.known(c)
	if s.caller == nil {
		s = l.lookUp(ctx, c)
	}
	s.from = c.Origin
	return s
}

// recognize returns the sender of a request that was already admitted. Unlike [Limits.identify], it
// never verifies a token. If the token is not yet known, it identifies the client by its address.
func (l *Limits) recognize(c gate.Client) sender {
	s := l.known(c)
	if s.caller == nil {
		s = l.anonymous(c.Origin)
	}
	s.from = c.Origin
	return s
}

// known identifies the sender of a request without verifying its token. It recognizes only tokens
// that were verified earlier. For any other token, [sender.caller] is nil in the result.
func (l *Limits) known(c gate.Client) sender {
	if c.Token == "" && c.Certificate != "" {
		return l.named(auth.CallerName(c.Certificate, true))
	}
	if c.Token == "" {
		return l.anonymous(c.Origin)
	}
	s := l.callers.ofToken(l.requestRate.key('t', c.Token))
	if _, exists := l.limitsOf(s); !exists { // a new token can have the name of this revoked one
		return l.anonymous(c.Origin)
	}
	return s
}

func (l *Limits) lookUp(ctx context.Context, c gate.Client) sender {
	if l.requestRate.take(l.requestRate.addressKey(addressOfPeer(c.Addr))) > 0 {
		return l.anonymous(c.Origin)
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	user := l.User(ctx, c.Credentials)
	if user.User == "" {
		return l.anonymous(c.Origin)
	}
	isAccessToken := strings.HasPrefix(c.Token, kv.TokenPrefix)
	s := l.named(auth.CallerName(user.User, !isAccessToken && !trust.IsExternal(&user)))
	if isAccessToken {
		s.mark = user.Token
	}
	l.callers.addToken(l.requestRate.key('t', c.Token), s)
	return s
}

func (l *Limits) named(user string) sender {
	return sender{caller: l.callers.get(l.requestRate.key('u', user), func() string { return user })}
}

func (l *Limits) anonymous(from gate.Origin) sender {
	return sender{caller: l.atAddress(addressOfPeer(from.Addr))}
}

func (l *Limits) atAddress(a address) *caller {
	return l.callers.get(l.requestRate.addressKey(a), func() string { return addressPrefix + a.String() })
}

// limitsOf returns the current limits of the sender's access token. exists is false if the token is
// no longer valid.
func (l *Limits) limitsOf(s sender) (_ kv.TokenLimits, exists bool) {
	if s.mark == 0 || l.opts.TokenLimits == nil {
		return kv.TokenLimits{}, true
	}
	return l.opts.TokenLimits(s.mark)
}
