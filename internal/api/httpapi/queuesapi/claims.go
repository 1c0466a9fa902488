package queuesapi

import (
	"cmp"
	"context"
	"errors"
	"math"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/kv"
)

// The defaults for the first and the longest delay before a failed job is
// retried. The command 'concord queue work' has the same defaults.
const defaultDelay, defaultMaxDelay = time.Second, 5 * time.Minute

// workerOf parses the lease and the retry options that a queue worker sends as query parameters.
func workerOf(r *httpapi.Request) (coord.Proxy, []coord.Option, error) {
	p := &r.Params
	p.Require("lease", "694d, from POST /v1/leases")
	worker, attempts := coord.Proxy{Store: r.Store, Lease: p.Lease("lease")}, p.Number("max-attempts")
	if p.Has("max-attempts") && (attempts < 1 || attempts > math.MaxInt32) {
		return worker, nil, httpapi.Invalid("invalid value of the parameter max-attempts", "write at least 1, or omit it for no limit")
	}
	first, limit := delayOf(p, "retry-delay", defaultDelay), delayOf(p, "max-retry-delay", defaultMaxDelay)
	if !p.Has("max-retry-delay") {
		limit = max(limit, first)
	} else if !p.Has("retry-delay") {
		first = min(limit, first)
	}
	// p.Err also reports invalid parameters that the caller has parsed earlier.
	return worker, options(coord.MaxAttempts(int(attempts)), coord.RetryDelay(first, limit)), p.Err()
}

// delayOf returns the duration in the query parameter with the given name; a duration of 0 is
// allowed. If the parameter is missing, delayOf returns its last argument as the default.
func delayOf(p *httpapi.Params, name string, otherwise time.Duration) time.Duration {
	if d, err := duration.ParseOrSeconds(p.Text(name)); err == nil && d == 0 {
		return 0
	}
	return cmp.Or(p.Duration(name), otherwise)
}

func (w *idleWorkers) claim(r *httpapi.Request, _ *wire.None) (out wire.Claim, _ error) {
	wait := r.Params.Duration("wait")
	worker, opts, err := workerOf(r)
	if err != nil {
		return out, err
	}
	ctx, done, err := r.Wait(wait)
	if err != nil {
		return out, err
	}
	defer done()
	worker.Claims = &w.claims
	j, err := worker.Claim(r.Context(), r.Name, opts...)
	worker.Wait = wait
	if j == nil && err == nil && wait > 0 {
		// Release this request's memory reservation before waiting for a job. This request may wait
		// behind another one that needs the memory, which would be a deadlock.
		r.Store.Release()
		j, err = w.waitForJob(ctx, worker, r.Name, opts)
	}
	if err != nil {
		return out, httpapi.AfterSteps(httpapi.Lost(err))
	}
	if j == nil {
		_, err := r.Store.KeepAlive(ctx, worker.Lease)
		return out, httpapi.Lost(err)
	}
	// Renew the lease before and after the wait for memory.
	lease, err := r.Store.KeepAlive(ctx, worker.Lease)
	if err != nil {
		return out, wire.WithOutcome(httpapi.Lost(err), wire.OutcomeUnknown)
	}
	// The job is claimed, so the response waits for its memory even beyond the time of the request.
	err = r.Collect(context.WithoutCancel(ctx), func(ctx context.Context) (err error) {
		if j == nil {
			if j, err = worker.Job(ctx, r.Name, opts...); err != nil {
				return err
			}
		}
		if err := r.Store.Reserve(jsonCopies * int64(len(j.Data))); err != nil {
			j = nil // its data must not stay in memory during the wait
			return err
		}
		lease, err = r.Store.KeepAlive(ctx, worker.Lease)
		return err
	})
	if err != nil {
		return out, wire.WithOutcome(httpapi.Lost(err), wire.OutcomeUnknown)
	}
	key, token := j.Lock().Key(), j.Lock().Token()
	out.Job = &wire.ClaimedJob{
		ID: j.ID, Attempt: j.Attempt, Key: key, Token: token, Fence: wire.Fence(key, token),
		Lease: worker.Lease.String(), TTLMillis: lease.TTL.Milliseconds(),
	}
	out.Job.Data, out.Job.DataBase64 = wire.TextOf(j.Data)
	return out, nil
}

func renew(r *httpapi.Request, _ *wire.None) (wire.GrantedLease, error) {
	worker, opts, err := workerOf(r)
	if err == nil {
		err = worker.CheckJob(r.Context(), r.Name, opts...)
	}
	if err != nil {
		return wire.GrantedLease{}, httpapi.Lost(err)
	}
	lease, err := r.Store.KeepAlive(r.Context(), worker.Lease)
	return wire.FromRenewal(lease), httpapi.Lost(err)
}

func finish(r *httpapi.Request, _ *wire.None) (wire.ChangedQueue, error) {
	worker, opts, err := workerOf(r)
	if err != nil {
		return wire.ChangedQueue{}, err
	}
	return reportEnd(r, worker, worker.FinishJob(r.Context(), r.Name, opts...))
}

func fail(r *httpapi.Request, body *wire.JobFailure) (wire.ChangedQueue, error) {
	if r.Params.Flag("interrupted") {
		if worker, _, err := workerOf(r); err == nil {
			worker.Store = r.Repeatable()
			// The worker was interrupted, so stop it from claiming more jobs. Return only temporary
			// errors. A permanent one, such as an expired lease, is harmless: a worker without a
			// lease cannot claim jobs anyway.
			if err := worker.StopClaims(r.Context(), r.Name); retry.Temporary(err) {
				return wire.ChangedQueue{}, err
			}
		}
		return moveJob(r, (*coord.Job).Interrupt)
	}
	return moveJob(r, func(j *coord.Job, ctx context.Context) error { return j.Fail(ctx, body.Reason) })
}

// moveJob looks up the job that the requesting worker has claimed, and passes it to move.
func moveJob(r *httpapi.Request, move func(*coord.Job, context.Context) error) (wire.ChangedQueue, error) {
	worker, opts, err := workerOf(r)
	if err != nil {
		return wire.ChangedQueue{}, err
	}
	// A move needs the data of the job, which can wait for memory.
	_, _ = r.Store.KeepAlive(r.Context(), worker.Lease) // Job reports a lease that has ended
	j, err := worker.Job(r.Context(), r.Name, opts...)
	if err == nil {
		err = move(j, r.Context())
	}
	return reportEnd(r, worker, err)
}

// reportEnd returns the response for the result of ending a job. After a success, it revokes the
// worker's lease.
func reportEnd(r *httpapi.Request, worker coord.Proxy, err error) (wire.ChangedQueue, error) {
	if errors.Is(err, coord.ErrLost) {
		err = r.UnlessDone(r.Name+"/", err)
	} else if errors.Is(err, kv.ErrNoSpace) {
		// ErrNoSpace does not mean that nothing has changed: if the store is too full to requeue a
		// job, package coord tries to delay the job instead. So report the outcome as unknown.
		err = wire.WithOutcome(err, wire.OutcomeUnknown)
	}
	if err == nil {
		_, _ = r.Store.Revoke(r.Context(), worker.Lease) // if this fails, the lease expires
	}
	return wire.ChangedQueue{Queue: r.Name}, httpapi.Lost(err)
}
