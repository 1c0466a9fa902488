package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// retryPolicy determines whether a call is retried after the server may have received it.
type retryPolicy uint8

const (
	// neverRetry is for writes without a request ID, even idempotent ones: the first copy of a
	// repeated grant could arrive after the revocation.
	neverRetry retryPolicy = iota
	// retryOnConcord is the policy for writes with a request ID. They are retried only if the
	// server is Concord, because etcd would execute them twice.
	retryOnConcord
	// harmless is the retry policy for writes that may safely run twice or late, such as lease
	// renewals. Their errors omit the warning that the write may have succeeded.
	harmless
	// readOnly is the retry policy for reads, which are always retried. A read changes nothing, so
	// its error message omits the note on whether the request has taken effect.
	readOnly
)

// request is a function that sends one gRPC request over conn and returns the response.
type request[R any] func(ctx context.Context, conn *connection, opts ...grpc.CallOption) (R, error)

func unary[C, Q, R any](
	newClient func(grpc.ClientConnInterface) C, method func(C, context.Context, Q, ...grpc.CallOption) (R, error), req Q,
) request[R] {
	return func(ctx context.Context, conn *connection, opts ...grpc.CallOption) (R, error) {
		return method(newClient(conn), ctx, req, opts...)
	}
}

// call sends a request to one endpoint after another, until the request succeeds, fails with an
// error that cannot be retried, or times out.
func call[R any](ctx context.Context, c *Client, again retryPolicy, f request[R]) (R, error) {
	if again == readOnly {
		res, err := call(ctx, c, harmless, f)
		return res, wire.ForRead(err)
	}
	return retry.InTurn(ctx, func(ctx context.Context) (R, error) { return callNow(ctx, c, again, f) })
}

// callNow sends a request with failover and retries, like the function call. Unlike call, it does
// not first wait behind other calls that a rate limit has delayed.
func callNow[R any](ctx context.Context, c *Client, again retryPolicy, f request[R]) (R, error) {
	return callEach(ctx, c, again, func(ctx context.Context, e *endpoint) (R, bool, error) { return attempt(ctx, c, e, again, f) })
}

// callEach calls try for one endpoint after another, until the call has a result. try reports
// whether the server may have received its request.
func callEach[R any](ctx context.Context, c *Client, again retryPolicy, try func(context.Context, *endpoint) (R, bool, error)) (R, error) {
	started := time.Now()
	if _, ok := ctx.Deadline(); !ok {
		timeout := &timeoutContext{parent: ctx, deadline: started.Add(c.cfg.Timeout)}
		defer timeout.stop()
		ctx = timeout
	}
	var none R
	var unknown error  // the last error after which the outcome is unknown
	var noLeader error // the response of a member without a leader, which explains more than the members that are down
	connected := false // an attempt has had a connection
	pause := c.newBackoff()
	for rounds := 0; ; rounds++ {
		var last error
		for e := range c.round(ctx) {
			res, sent, err := try(ctx, e)
			for err != nil && c.waitForRoom(ctx, err, &pause) {
				res, sent, err = try(ctx, e)
			}
			if err == nil {
				c.budget.recordResponse(started)
				return res, nil
			}
			if sent {
				connected = true
			}
			if errors.Is(err, kv.ErrNoLeader) {
				noLeader = err
			} else if noLeader != nil && errors.Is(err, errNotSent) {
				err = noLeader
			}
			last = err
			mayBeExecuted := sent && c.outcomeUnknown(err)
			if mayBeExecuted {
				unknown = err
			}
			if isRefusal(ctx, err) && c.ctx.Err() == nil { // the call has ended while it waited for room
				return none, keepUnknownOutcome(err, unknown, again)
			}
			if c.ctx.Err() != nil || ctx.Err() != nil {
				return none, c.finalError(ctx, err, unknown)
			}
			if mayBeExecuted {
				// The failed attempt may have been executed. Retry only if the request is safe to
				// repeat; a write could otherwise take effect twice.
				if !c.mayRepeat(ctx, again) {
					return none, c.finalError(ctx, err, unknown)
				}
				continue
			}
			// A member reports a full disk like this if it does not know that the others have
			// room. So the client tries each other endpoint once. It does not do this at the
			// memory limit, because all members hold the same data in memory.
			diskFull := errors.Is(err, kv.ErrNoSpace) && !errors.Is(err, kv.ErrNoMemory)
			if diskFull && rounds == 0 {
				continue
			}
			if !retriable(err) {
				return none, keepUnknownOutcome(err, unknown, again)
			}
		}
		if errors.Is(last, kv.ErrNoSpace) {
			return none, keepUnknownOutcome(last, unknown, again)
		}
		limit := c.cfg.ConnectTimeout
		connectTimedOut := !connected && limit > 0 && time.Since(started) >= limit
		if connectTimedOut || !c.backOff(ctx, &pause) {
			return none, c.finalError(ctx, last, unknown)
		}
	}
}

func (c *Client) newBackoff() retry.Backoff {
	return retry.Backoff{First: c.cfg.Backoff, Max: c.cfg.MaxBackoff, Store: c}
}

// backOff pauses before the next attempt. It returns false if ctx ends or the client is closed.
func (c *Client) backOff(ctx context.Context, pause *retry.Backoff) bool {
	return pause.Wait(ctx) && c.ctx.Err() == nil
}

// waitForRoom reports whether to retry a refused call at the same endpoint, and sleeps before it
// returns true.
func (c *Client) waitForRoom(ctx context.Context, err error, pause *retry.Backoff) bool {
	return isRefusal(ctx, err) && c.backOff(ctx, pause)
}

// isRefusal reports whether err is an overload, or a rate limit that the caller waits for with
// [retry.Paced].
func isRefusal(ctx context.Context, err error) bool {
	return errors.Is(err, kv.ErrOverloaded) || retry.WaitsForRate(ctx, err)
}

// paced calls f, and retries after a pause if a rate limit rejects the request. It retries only if
// ctx was created by [retry.Paced]. Use it instead of the function [call] for requests that choose
// their own endpoint.
func (c *Client) paced(ctx context.Context, f func(context.Context) error) error {
	_, err := retry.InTurn(ctx, func(ctx context.Context) (none struct{}, err error) {
		ctx, cancel := c.withTimeout(ctx)
		defer cancel()
		pause := c.newBackoff()
		for {
			err = f(ctx)
			if !retry.WaitsForRate(ctx, err) || !c.backOff(ctx, &pause) {
				return none, err
			}
		}
	})
	return err
}

// callEndpoint sends a request to one endpoint, with a new login if the login token has expired.
// sent reports whether the server may have received the request.
func callEndpoint[R any](ctx context.Context, e *endpoint, f request[R]) (res R, sent bool, err error) {
	return withSession(ctx, e, func() (R, bool, error) { return callOnce(ctx, e, f) })
}

// withSession logs in if necessary, and then calls the function do. If the login token has expired,
// withSession logs in again and repeats the call.
func withSession[R any](ctx context.Context, e *endpoint, do func() (R, bool, error)) (res R, sent bool, err error) {
	if err := e.session.ensureLogin(ctx, e); err != nil {
		return res, false, err
	}
	for logins := 0; ; logins++ {
		sentToken := e.session.current()
		res, sent, err = do()
		if err == nil || logins == maxLogins {
			return res, sent, err
		}
		again, failed := e.session.retryAfterLogin(ctx, e, sentToken, err)
		if !again {
			return res, sent, failed
		}
	}
}

// callOnce sends the request to one endpoint, without a login or a retry.
func callOnce[R any](ctx context.Context, e *endpoint, f request[R]) (res R, sent bool, err error) {
	var p peer.Peer // stays empty if there was no connection for the call
	e.callsInProgress.Add(1)
	res, err = f(ctx, e.conn.Load(), grpc.Peer(&p))
	e.callsInProgress.Add(-1)
	e.endedCalls.Add(1)
	sent = p.Addr != nil
	if sent {
		e.notSentReason.Store(nil)
	}
	if err != nil {
		err = fromStatus(err)
		if !sent && errors.Is(err, kv.ErrUnavailable) {
			err = e.notSent(err)
		}
	}
	return res, sent, err
}

// withTimeout limits ctx by [Config.Timeout], unless ctx already has a deadline.
func (c *Client) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeoutCause(ctx, c.cfg.Timeout, errTimeout)
}

// noEndpointError returns the error of a call that could not connect to any endpoint. cause can be
// nil.
func (c *Client) noEndpointError(cause error) error {
	var missed []error
	for _, e := range c.endpoints() {
		if m := e.notSentReason.Load(); m != nil {
			missed = append(missed, m)
		}
	}
	return unreachable(missed, cause)
}

var errClientClosed = &kv.Error{Code: kv.Canceled, Message: "the client is closed; nothing was done", Err: kv.ErrClosed}

// errNotSent is wrapped by the errors of requests that the client did not send.
var errNotSent = errors.New("not sent")

// errTimeout is the [context.Cause] of a call's context after [Config.Timeout] has expired. It
// distinguishes this timeout from a deadline that the caller has set.
var errTimeout = errors.New("the timeout of the client (Config.Timeout) has expired")

// outcomeUnknown reports whether the server may have executed a request that failed with err. A
// Concord server returns [kv.ErrClosed] only for requests that it has not executed. etcd can return
// "server stopped" after it has proposed the request.
func (c *Client) outcomeUnknown(err error) bool {
	if errors.Is(err, kv.ErrRequestTooOld) {
		return false // a retry would fail in the same way
	}
	if errors.Is(err, kv.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return true
	}
	return errors.Is(err, kv.ErrClosed) && serverKind(c.server.Load()) != concordServer
}

// retriable reports whether a rejected call can succeed later or at another endpoint.
func retriable(err error) bool {
	return errors.Is(err, errNotSent) || errors.Is(err, kv.ErrNoLeader) || errors.Is(err, kv.ErrClosed)
}

// mayRepeat reports whether a call that may have reached the server may be sent again.
func (c *Client) mayRepeat(ctx context.Context, again retryPolicy) bool {
	if again != retryOnConcord {
		return again != neverRetry
	}
	// Ask the server whether it is Concord or etcd, and retry until it answers. Repeating a write
	// is safe only with Concord, which detects duplicates by their request ID.
	pause := c.newBackoff()
	for {
		kind, err := c.findServerKind(ctx)
		if kind != unknownServer {
			return kind == concordServer
		}
		isOutage := errors.Is(err, kv.ErrUnavailable) || retriable(err)
		if !isOutage || !c.backOff(ctx, &pause) {
			return false
		}
	}
}

// keepUnknownOutcome returns the error of a call whose last attempt failed with err. If the server
// may have executed an earlier attempt, the parameter unknown is the error of that attempt. The
// returned error then reports an unknown outcome, and does not wrap err. A failed retry does not
// prove that the earlier attempt has failed too, because that attempt can still be pending in a
// partitioned member, and because the store does not retain errors for a request ID.
func keepUnknownOutcome(err, unknown error, again retryPolicy) error {
	if unknown == nil || again == harmless || errors.Is(err, kv.ErrUnavailable) {
		return err
	}
	return unavailable(fmt.Sprintf("%v; an earlier attempt of the same call failed: %v", err, unknown), kv.ErrUnavailable, unknown)
}

// finalError chooses the error to report when the client gives up on a call. The two error
// arguments are:
//   - the error of the final attempt;
//   - the error of the latest attempt that the server may have executed, or nil.
func (c *Client) finalError(ctx context.Context, last, unknown error) error {
	switch {
	case c.ctx.Err() != nil && unknown == nil:
		return errClientClosed
	case unknown == nil && errors.Is(last, errNotSent) && !errors.Is(ctx.Err(), context.Canceled):
		return c.noEndpointError(ctx.Err())
	case ctx.Err() != nil && !errors.Is(context.Cause(ctx), errTimeout):
		return ctx.Err() // the deadline or cancellation of the caller
	case errors.Is(unknown, errConnectionLost):
		return unavailable(unknown.Error()+"; "+kv.ErrUnavailable.Message, unknown)
	case unknown != nil && errors.Is(unknown, kv.ErrUnavailable):
		return unknown
	case unknown != nil:
		return &kv.Error{Code: kv.Unavailable, Message: kv.ErrTimeout.Message, Err: kv.ErrTimeout}
	}
	return last
}
