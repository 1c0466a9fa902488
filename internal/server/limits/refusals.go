package limits

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/clients"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/kv"
)

// Failed is like [Limits.FailedIn] for an error that belongs to no single operation.
func (l *Limits) Failed(c gate.Client, err error) { l.FailedIn("", c, err) }

// FailedIn counts the error of a request that has passed the server's limits, unless the error is
// normal for a healthy program. operation is the gRPC method or the pattern of the HTTP route. err
// can be a gRPC status or a [diagnosis.Refusal].
func (l *Limits) FailedIn(operation string, c gate.Client, err error) {
	if r, ok := errors.AsType[*diagnosis.Refusal](err); ok {
		s := l.recognize(c)
		l.countRefusal(s, s.name, r)
		return
	}
	err = clients.FromStatus(err)
	switch {
	case clients.IsNormal(operation, err):
	case kv.CodeOf(err) == kv.ResourceExhausted:
		_ = l.reject(l.recognize(c), err)
	default:
		l.refuse(l.recognize(c), operation, c.Token, err)
	}
}

// failedCall is like FailedIn for the result of a gRPC handler.
func (l *Limits) failedCall(ctx context.Context, method string, c gate.Client, err error) {
	err = clients.FromStatus(err)
	wasCounted := errors.Is(err, kv.ErrRateLimited) || errors.Is(err, kv.ErrTokenSuspended) // by admitRequest
	clientHasLeft := ctx.Err() != nil && clients.IsFaultOfMember(err)
	if !wasCounted && !clientHasLeft {
		l.FailedIn(method, c, err)
	}
}

func (l *Limits) refuse(s sender, operation, token string, err error) {
	f := &clients.Failure{Caller: s.identity(), IP: addressOfPeer(s.from.Addr).ip, Operation: operation, Token: token, Err: err}
	f.TokenLimits, _ = l.limitsOf(s)
	if errors.Is(err, kv.ErrPermissionDenied) {
		f.Detail = take(&s.denial)
	} else if errors.Is(err, kv.ErrAuthFailed) || errors.Is(err, kv.ErrTooManyLogins) {
		f.Detail = take(&l.anonymous(s.from).failedLogin)
	}
	if f.IsProbe() {
		return
	}
	subject, r := l.observer.Explain(f)
	l.countRefusal(s, subject, r)
	if !kinds.Has(r.Kind, kinds.Occasional) && s.lastRejection.due() && l.mayLog() {
		l.log.Warn("refused a request", "caller", s.name, "remote", s.address(), "cause", r.Cause)
	}
}

// Refused counts the refusal of a client of which only the address is known.
func (l *Limits) Refused(from net.Addr, r *diagnosis.Refusal) {
	l.Failed(gate.Client{Origin: gate.Origin{Addr: from}}, r)
}

// RefusedConnection counts a connection that the server has refused or closed. next is advice for
// the operator.
func (l *Limits) RefusedConnection(from net.Addr, cause, next string) {
	l.Refused(from, &diagnosis.Refusal{Reason: "CONNECTION", What: "connections", Cause: cause, Next: next, Kind: kinds.Refusals})
}

// countRefusal receives the refusals and failures of all listeners.
func (l *Limits) countRefusal(s sender, subject string, r *diagnosis.Refusal) {
	if !kinds.Has(r.Kind, kinds.Occasional) {
		s.mu.Lock()
		if s.refusals == nil {
			s.refusals = map[string]int64{}
		}
		s.refusals[r.Reason]++
		s.mu.Unlock()
	}
	l.observer.Refused(s.identity(), subject, r)
}

// Withdraw forgets the refusals of an address that have turned out to be harmless.
func (l *Limits) Withdraw(from net.Addr, reason string) {
	l.observer.Withdraw(addressPrefix+addressOfPeer(from).String(), reason)
}

// Findings returns the problems of the callers of this server, the most frequent first.
func (l *Limits) Findings() []kv.Finding { return l.observer.Findings() }

// NoteRight is [clients.Observer.NoteRight].
func (l *Limits) NoteRight(operation string, need kv.Right) { l.observer.NoteRight(operation, need) }

func (l *Limits) noteFailedLogin(from gate.Origin, user string) {
	l.anonymous(from).failedLogin.Store(new(l.observer.DescribeLogin(user)))
}

func (l *Limits) senderOf(a diagnosis.Actor) sender {
	s := sender{from: gate.Origin{Addr: &net.TCPAddr{IP: a.Address.AsSlice()}}}
	if a.Name == "" {
		s.caller = l.atAddress(addressOfIP(a.Address))
	} else {
		s.caller = l.named(a.Name).caller
	}
	return s
}

func (l *Limits) Denied(by diagnosis.Actor, action string) {
	l.senderOf(by).denial.Store(new(clients.DescribeDenial(by, action)))
}

func (l *Limits) Deleted(by diagnosis.Actor, keys int64, at kv.Revision) {
	l.observer.Deleted(l.senderOf(by).identity(), by, keys, at)
}

func (l *Limits) Expired(creator string, ttl time.Duration, keys int64) {
	l.observer.Expired(creator, ttl, keys)
}

func (s sender) identity() clients.Caller {
	return clients.Caller{Name: s.name, Address: s.address(), IsAnonymous: strings.HasPrefix(s.name, addressPrefix)}
}

// take empties p, and returns its text or "".
func take(p *atomic.Pointer[string]) string {
	if text := p.Swap(nil); text != nil {
		return *text
	}
	return ""
}
