package etcdapi

import (
	"context"
	"errors"
	"time"

	"github.com/concord-kv/concord/internal/keys/localfault"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

const (
	// maxLeaderPause is the longest time between two checks of a call that waits for a leader.
	maxLeaderPause = 250 * time.Millisecond
	// leaderCacheTime is how long writes assume that a leader still exists, because the status of
	// the member is too expensive for each write.
	leaderCacheTime = 100 * time.Millisecond
	// electionWait is how long a new stream that requires a leader waits for one. With its default
	// election timeout, etcd accepts such a stream for at least this long after the loss.
	electionWait = time.Second
)

// DefaultRequestTimeout is etcd's request timeout with its default election timeout.
const DefaultRequestTimeout = 7 * time.Second

// waitPolicy says how long a call waits for the cluster.
//
// A member without a leader rejects calls at once, and Concord's clients then try the next member.
// etcd holds such calls, and its clients depend on that: Patroni changes the member after a
// timeout, but stops its database after an error.
type waitPolicy uint8

const (
	// likeEtcd waits for a leader, and ends the call after [Options.RequestTimeout].
	likeEtcd waitPolicy = iota
	// leaderOnly waits as long for a leader, but does not limit the call itself. It is for work
	// that can be slow in a healthy cluster: large writes and the hashes of passwords.
	leaderOnly
	// noWait returns the member's own result.
	noWait
)

// policyByHeaders returns p, or noWait if the caller may be Concord's client. It is for the calls
// that this client, also that of 0.8.0, sends without the field wanted.
func policyByHeaders(ctx context.Context, p waitPolicy) waitPolicy {
	if mayBeOwnClient(ctx) {
		return noWait
	}
	return p
}

// callKind is the way in which etcd executes a call. It determines the error without a leader.
type callKind uint8

const (
	readCall  callKind = iota // needs a read index
	logCall                   // passes through the log
	leaseCall                 // is forwarded to the leader, and can be repeated
)

func (k callKind) noLeaderError() error {
	switch k {
	case readCall:
		return kv.ErrTimeout
	case logCall:
		return context.DeadlineExceeded
	}
	return kv.ErrNoLeader
}

// withLeader runs call, and repeats it when a missing leader returns. call must have changed
// nothing if it fails with [kv.ErrNoLeader].
func withLeader[R any](ctx context.Context, a *API, p waitPolicy, kind callKind, call func(context.Context) (R, error)) (R, error) {
	if p == noWait {
		return call(ctx)
	}
	deadline := time.Now().Add(a.opts.RequestTimeout)
	callCtx := ctx
	own, hasDeadline := ctx.Deadline()
	endsInTime := hasDeadline && own.Before(deadline)
	if p == likeEtcd && !endsInTime {
		limited, cancel := context.WithDeadline(ctx, deadline)
		defer cancel()
		callCtx = limited
	}
	// A write waits here and not in the member, which gives up earlier, with an unknown outcome.
	waits := kind == logCall && a.hasLostLeader() && a.holdsCall(ctx)
	pause := retry.Backoff{Max: maxLeaderPause}
	for {
		if waits {
			if err := a.awaitLeader(ctx, deadline, kind, &pause); err != nil {
				var none R
				return none, err
			}
		}
		res, err := call(callCtx)
		if err == nil || ctx.Err() != nil {
			return res, err
		}
		leaderChanged := errors.Is(err, kv.ErrLeaderChanged)
		lostWrite := leaderChanged && kind == logCall // etcd notices this only by its timeout
		timedOut := callCtx.Err() != nil && errors.Is(err, context.DeadlineExceeded)
		if lostWrite || timedOut {
			return res, kv.ErrTimeout
		}
		belongsElsewhere := errors.Is(err, kv.ErrNoLeader) || localfault.ForClient(err) != nil
		if !leaderChanged && !belongsElsewhere {
			return res, err
		}
		waits = waits || leaderChanged || a.holdsCall(ctx)
		if !waits {
			return res, err
		}
	}
}

// holdsCall reports whether a call that this member cannot execute now should wait.
func (a *API) holdsCall(ctx context.Context) bool {
	if requiresLeader(ctx) {
		return false
	}
	if needsTimeout(ctx) {
		return true
	}
	// With a fault of its own, such as a full disk, etcd exits. gRPC reports that at once.
	s := a.cluster.Status()
	return s.Leader == 0 && !s.Blocked
}

// needsTimeout reports whether the caller leaves a faulty member only if it gets no response. gRPC
// has an error that looks like a lost connection, but HTTP has none.
func needsTimeout(ctx context.Context) bool {
	return viaGateway(ctx) && !requiresLeader(ctx)
}

// hasLostLeader reports whether an election has taken place, and this member has no leader now.
func (a *API) hasLostLeader() bool {
	if seen := a.leaderSeen.Load(); seen != nil && time.Since(*seen) < leaderCacheTime {
		return false
	}
	if s := a.cluster.Status(); s.Term > 0 && s.Leader == 0 {
		return true
	}
	a.leaderSeen.Store(new(time.Now()))
	return false
}

// awaitLeader pauses at least once, and until this member follows a leader.
func (a *API) awaitLeader(ctx context.Context, deadline time.Time, kind callKind, pause *retry.Backoff) error {
	limited, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for pause.Wait(limited) {
		if a.stopped.Err() != nil {
			return kv.ErrClosed
		}
		s := a.cluster.Status()
		if s.Leader != 0 && !s.Blocked {
			return nil
		}
		if requiresLeader(ctx) {
			return kv.ErrNoLeader
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return kind.noLeaderError()
}
