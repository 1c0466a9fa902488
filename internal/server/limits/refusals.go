package limits

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/kv"
)

// Failed is like [Limits.FailedIn] for an error that belongs to no single operation.
func (l *Limits) Failed(c gate.Client, err error) { l.FailedIn("", c, err) }

// FailedIn counts the error of a request that has passed the server's limits, unless the error is
// normal for a healthy program. operation is the gRPC method or the pattern of the HTTP route. err
// can be a gRPC status or a [wiring.Refusal].
func (l *Limits) FailedIn(operation string, c gate.Client, err error) {
	if r, ok := errors.AsType[*wiring.Refusal](err); ok {
		s := l.recognize(c)
		l.countRefusal(s, s.name, r)
		return
	}
	err = fromStatus(err)
	switch {
	case isNormal(operation, err):
	case kv.CodeOf(err) == kv.ResourceExhausted:
		_ = l.reject(l.recognize(c), err)
	default:
		l.refuse(l.recognize(c), operation, c.Token, err)
	}
}

// failedCall is like FailedIn for the result of a gRPC handler.
func (l *Limits) failedCall(ctx context.Context, method string, c gate.Client, err error) {
	err = fromStatus(err)
	wasCounted := errors.Is(err, kv.ErrRateLimited) || errors.Is(err, kv.ErrTokenSuspended) // by admitRequest
	clientHasLeft := ctx.Err() != nil && isFaultOfMember(err)
	if !wasCounted && !clientHasLeft {
		l.FailedIn(method, c, err)
	}
}

func (l *Limits) refuse(s sender, operation, token string, err error) {
	subject := s.name
	r := explain(operation, err)
	l.refineCause(r, s, operation, token, err)
	r.Detail = l.detailOf(s, token, err)
	if errors.Is(err, kv.ErrInvalidAuthToken) && l.opts.Doctor != nil {
		if e := l.opts.Doctor.InvalidToken(token, addressOfPeer(s.from.Addr).ip); e != nil {
			r.Kind, subject = wiring.TokenExpired, "token:"+cmp.Or(e.Name, e.ID)
			r.Reason = "TOKEN_EXPIRED"
			r.Cause = subject + " expired at " + time.UnixMilli(e.Deadline).UTC().Format(time.RFC3339)
			r.Next = "give the program a new token"
		}
	}
	l.countRefusal(s, subject, r)
	if !isOccasional(r.Kind) && s.lastRejection.due() && l.mayLog() {
		l.log.Warn("refused a request", "caller", s.name, "remote", s.address(), "cause", r.Cause)
	}
}

// Refused counts the refusal of a client of which only the address is known.
func (l *Limits) Refused(from net.Addr, r *wiring.Refusal) {
	l.Failed(gate.Client{Origin: gate.Origin{Addr: from}}, r)
}

// RefusedConnection counts a connection that the server has refused or closed. next is advice for
// the operator.
func (l *Limits) RefusedConnection(from net.Addr, cause, next string) {
	l.Refused(from, &wiring.Refusal{Reason: "CONNECTION", What: "connections", Cause: cause, Next: next, Kind: wiring.Refusals})
}

// countRefusal receives the refusals and failures of all listeners.
func (l *Limits) countRefusal(s sender, subject string, r *wiring.Refusal) {
	if !isOccasional(r.Kind) {
		s.mu.Lock()
		if s.refusals == nil {
			s.refusals = map[string]int64{}
		}
		s.refusals[r.Reason]++
		s.mu.Unlock()
	}
	caller, verb := s.describe(), "are refused"
	if r.Kind == wiring.FailedRequests {
		verb = "fail"
	}
	format := func(count int64) string {
		return fmt.Sprintf("%s of %s %s, %d so far: %s", cmp.Or(r.What, "requests"), caller, verb, count, r.Cause)
	}
	l.episodes.add(r.Kind, subject, r.Reason, 0, func(e *episode) bool {
		e.format, e.Next = format, r.Next
		if r.Detail != "" || r.Cause != e.cause { // of concurrent requests, only one gets the detail
			e.cause = r.Cause
			e.Detail = fmt.Sprintf("%.400s", r.Detail)
		}
		isFrequent := e.lasts() || r.Kind == wiring.TokenExpired
		if isOccasional(r.Kind) {
			isFrequent = e.persists()
		}
		e.isRare = !isFrequent
		isScheduled := e.isPeriodic && r.Kind != wiring.FailedRequests // a rolling restart is periodic too
		return isFrequent || isScheduled
	})
}

// isOccasional reports whether a kind of finding counts events that a healthy cluster has too.
func isOccasional(kind string) bool {
	switch kind {
	case wiring.ClientErrors, wiring.FailedRequests, wiring.StrayRequests, wiring.AbandonedRequests,
		kindDeletion, kindExpired, kindConflicts, kindMissing, kindCut, kindLoad:
		return true
	}
	return false
}
