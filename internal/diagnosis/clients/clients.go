// Package clients finds what repeatedly goes wrong with the requests of a server: refusals, errors,
// delays, and losses of many keys.
package clients

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/kv"
)

// Member answers questions about the callers of a member.
type Member interface {
	InvalidToken(token string, from netip.Addr) *wiring.ExpiredToken
	RevokedToken(token string) (name string)
	HasUser(name string) bool
}

// Limits contains the limits of the member for each caller; 0 means none.
type Limits struct {
	Rate             float64
	Watches, Streams int
}

// Observer counts the events of the callers of one server. It is safe for concurrent use.
type Observer struct {
	member   Member // can be nil
	limits   Limits
	roles    map[string]string // by operation; see NoteRight
	episodes episodes
}

// New returns an Observer. member may be nil.
func New(member Member, limits Limits) *Observer {
	o := &Observer{member: member, limits: limits, roles: map[string]string{}}
	o.episodes.all = map[[3]string]*episode{}
	o.episodes.used = map[string]int{}
	return o
}

// Caller is the sender of a request. The name of an anonymous one is derived from its address.
type Caller struct {
	Name, Address string
	IsAnonymous   bool
}

func (c Caller) String() string {
	if c.IsAnonymous {
		return "a client at " + c.Address
	}
	return c.Name + " at " + c.Address
}

// Failure is a request that has ended with an error.
type Failure struct {
	Caller
	IP netip.Addr
	// Operation is the gRPC method or the pattern of the HTTP route, or empty.
	Operation, Token string
	TokenLimits      kv.TokenLimits
	// Detail says which keys were denied, or which user has failed to log in. It can be empty.
	Detail string
	Err    error
}

// Explain describes a failure. subject is the caller, or the name of its expired token.
func (o *Observer) Explain(f *Failure) (subject string, _ *diagnosis.Refusal) {
	r := explain(f.Operation, f.Err)
	o.refineCause(r, f)
	r.Detail = cmp.Or(f.Detail, o.detailOf(f))
	if f.Detail == healthDenial {
		r.Kind = kinds.StrayRequests
	}
	if !errors.Is(f.Err, kv.ErrInvalidAuthToken) || o.member == nil {
		return f.Name, r
	}
	expired := o.member.InvalidToken(f.Token, f.IP)
	if expired == nil {
		return f.Name, r
	}
	subject = "token:" + cmp.Or(expired.Name, expired.ID)
	return subject, &diagnosis.Refusal{
		Kind: kinds.TokenExpired, Reason: "TOKEN_EXPIRED", Next: "give the program a new token",
		Cause: subject + " expired at " + time.UnixMilli(expired.Deadline).UTC().Format(time.RFC3339),
	}
}

// Refused counts a refusal or a failure.
func (o *Observer) Refused(c Caller, subject string, r *diagnosis.Refusal) {
	verb := "are refused"
	if r.Kind == kinds.FailedRequests {
		verb = "fail"
	}
	format := func(count int64) string {
		return fmt.Sprintf("%s of %v %s, %d so far: %s", cmp.Or(r.What, "requests"), c, verb, count, r.Cause)
	}
	o.episodes.add(r.Kind, subject, r.Reason, 0, func(e *episode) bool {
		e.format = format
		e.Cause = r.Reason
		diagnosis.Advise(&e.Finding, r.Next, r.Command)
		if r.Detail != "" || r.Cause != e.explained { // of concurrent requests, only one gets the detail
			e.explained = r.Cause
			e.Detail = fmt.Sprintf("%.400s", r.Detail)
		}
		isFrequent := e.lasts()
		if kinds.Has(r.Kind, kinds.Occasional) {
			isFrequent = e.persists()
		}
		e.isRare = !isFrequent
		isScheduled := e.isPeriodic && r.Kind != kinds.FailedRequests // a rolling restart is periodic too
		return isFrequent || isScheduled
	})
}

// Withdraw forgets the refusals of a caller that have turned out to be harmless.
func (o *Observer) Withdraw(subject, reason string) {
	o.episodes.remove(kinds.Refusals, subject, reason)
	o.episodes.remove(kinds.StrayRequests, subject, reason)
}
