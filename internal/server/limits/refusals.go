package limits

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/kv"
)

// maxEpisodes limits the number of problems (see [episode]) that are tracked separately for
// 'concord doctor', so that failing requests from many addresses cannot use much memory.
const maxEpisodes = 256

// episode groups repeated occurrences of one problem for 'concord doctor', such as the refused
// requests of one caller. It is discarded when the problem has not occurred for the duration
// [wiring.Linger].
type episode struct {
	kv.Finding
	first, last time.Time
	count, sum  int64
	matters     bool
}

// lasts reports whether the same problem, such as a refused request, has occurred many times. The
// cause is then probably a program that keeps failing, and not a person who has mistyped a command.
func (e *episode) lasts() bool {
	return e.count >= 50 || e.count >= 5 && e.last.Sub(e.first) >= 2*time.Second
}

type episodes struct {
	mu  sync.Mutex
	all map[[3]string]*episode
}

// add counts one occurrence of a problem for 'concord doctor'. The callback must fill in the
// problem's description and advice, and return whether it is worth reporting.
func (s *episodes) add(kind, subject, reason string, amount int64, describe func(*episode) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	id, now := [3]string{kind, subject, reason}, time.Now()
	if s.all[id] == nil && len(s.all) >= maxEpisodes { // all further subjects share one episode per kind
		id = [3]string{kind}
	}
	e := s.all[id]
	if e == nil {
		e = &episode{Finding: kv.NewFinding(kind, id[1], "", ""), first: now}
		e.Began, s.all[id] = now.UnixMilli(), e
	}
	e.last, e.count, e.sum = now, e.count+1, e.sum+amount
	e.matters = describe(e)
	if id[1] != subject {
		e.Problem = "many further callers count together: " + e.Problem
	}
}

// Findings returns the problems that 'concord doctor' reports about the callers of this server,
// such as repeatedly refused requests. The most frequent problem is first.
func (l *Limits) Findings() (found []kv.Finding) {
	s := &l.episodes
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.all, func(_ [3]string, e *episode) bool { return time.Since(e.last) > wiring.Linger })
	for _, e := range slices.SortedFunc(maps.Values(s.all), func(a, b *episode) int { return cmp.Compare(b.count, a.count) }) {
		if e.matters {
			found = append(found, e.Finding)
		}
	}
	return found
}

// refusalTexts explains rejected requests to the operator: it maps each error to a cause and to
// advice. If several entries match, the last one applies. The error's own message is not shown,
// because it can reveal the names of stored keys.
var refusalTexts = []struct {
	err         error
	cause, next string
}{
	{kv.ErrInvalidAuthToken, "the token is unknown or revoked", "give the program a new token; 'concord audit --admin' shows revocations"},
	{kv.ErrUserEmpty, "they have no credentials", "give the program a token"},
	{kv.ErrAuthFailed, "the user name or the password is wrong", "correct the password of the program"},
	{kv.ErrLoginRefused, "no issuer or rule accepts its JWT", "'concord can - read KEY < JWT-FILE' shows the cause"},
	{kv.ErrPermissionDenied, "a permission is missing", "'concord doctor --keys' shows the keys, and 'concord can' the permission"},
	{kv.ErrTokenSuspended, "the token is suspended", "stop the program, or run 'concord token resume'"},
	{kv.ErrSchemaViolation, "the values violate a schema", "'concord doctor --keys' shows the keys"},
	{kv.ErrNoSpace, "a member has no memory or disk space", "'concord cluster status' names the member, and 'concord du' the largest keys"},
	{kv.ErrQuotaExceeded, "a quota is reached", "'concord quota ls' shows the prefix"},
	{kv.ErrRequestTooLarge, "they are too large", "split the values, or raise max-request-bytes"},
}

// Failed is called when a request fails after it has passed the server's limits. It counts the
// error only if it is a refusal, such as an exceeded quota or a missing permission.
func (l *Limits) Failed(c gate.Client, err error) {
	if kv.CodeOf(err) == kv.ResourceExhausted {
		_ = l.reject(l.recognize(c), err)
	} else {
		l.refuse(l.recognize(c), c.Token, err)
	}
}

// failedCall is like Failed for a status of gRPC.
func (l *Limits) failedCall(c gate.Client, err error) {
	if status.Code(err) == codes.Canceled || errors.Is(err, context.Canceled) { // the usual end of a stream
		return
	}
	cause := cmp.Or(wire.FromStatus(status.Convert(err)), err)
	// Count the failure, unless its cause is a rate limit or a suspended token. Those two were
	// already counted when the request was rejected.
	if !errors.Is(cause, kv.ErrRateLimited) && !errors.Is(cause, kv.ErrTokenSuspended) {
		l.Failed(c, cause)
	}
}

func (l *Limits) refuse(s sender, token string, err error) {
	described, _ := wire.ErrorOf(err)
	var cause, next string
	if kv.CodeOf(err) == kv.ResourceExhausted {
		cause, next = "a limit is reached ("+described.Reason+")", "'concord top --callers' shows its load and its limits"
	}
	for _, t := range refusalTexts {
		if errors.Is(err, t.err) {
			cause, next = t.cause, t.next
		}
	}
	if cause == "" {
		return
	}
	f := kv.Finding{Kind: "refusals", Subject: s.name, Problem: cause, Next: next}
	if errors.Is(err, kv.ErrInvalidAuthToken) && l.opts.Doctor != nil {
		if e := l.opts.Doctor.InvalidToken(token, addressOfPeer(s.from.Addr).ip); e != nil {
			f.Kind, f.Subject, f.Next = "token_expired", "token:"+cmp.Or(e.Name, e.ID), "give the program a new token"
			f.Problem, described.Reason = f.Subject+" expired at "+time.UnixMilli(e.Deadline).UTC().Format(time.RFC3339), "TOKEN_EXPIRED"
		}
	}
	l.countRefusal(s, "requests", described.Reason, f)
	if s.lastRejection.due() && l.mayLog() {
		l.log.Warn("refused a request", "caller", s.name, "remote", s.address(), "cause", f.Problem)
	}
}

// RefusedConnection records for 'concord doctor' that a connection was refused, because of a limit
// or a failed TLS handshake. The argument cause describes the problem, and the argument next is
// advice for the operator.
func (l *Limits) RefusedConnection(from net.Addr, cause, next string) {
	s := l.recognize(gate.Client{Origin: gate.Origin{Addr: from}})
	l.countRefusal(s, "connections", "CONNECTION", kv.Finding{Kind: "refusals", Subject: s.name, Problem: cause, Next: next})
}

func (l *Limits) countRefusal(s sender, what, reason string, f kv.Finding) {
	s.mu.Lock()
	if s.refusals == nil {
		s.refusals = map[string]int64{}
	}
	s.refusals[reason]++
	s.mu.Unlock()
	l.episodes.add(f.Kind, f.Subject, reason, 0, func(e *episode) bool {
		e.Problem, e.Next = fmt.Sprintf("%s of %s are refused, %d so far: %s", what, s.describe(), e.count, f.Problem), f.Next
		return e.lasts() || f.Kind == "token_expired"
	})
}
