// Package queuesapi implements the HTTP routes for the job queues of package coord and 'concord
// queue'. A worker may send each request to a different member, because any member can find the job
// by the worker's lease.
package queuesapi

import (
	"cmp"
	"context"
	"encoding/base32"
	"errors"
	"log/slog"
	"unicode/utf8"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// Routes returns the routes for queues. Zero fields of limits mean the defaults.
func Routes(limits kv.Limits) []httpapi.Route {
	adding := bind(&wire.AddJob, add)
	adding.Body, adding.BodyFollowsSetting = 2*limits.WithDefaults().RequestBytes, true // base64 and JSON need more space
	return []httpapi.Route{
		httpapi.BindRequest(&wire.ListQueues, listQueues), bind(&wire.ListJobs, listJobs), adding,
		bind(&wire.ClaimJob, new(idleWorkers).claim), bind(&wire.RenewClaim, renew), bind(&wire.FinishJob, finish), bind(&wire.FailJob, fail),
		bind(&wire.RetryJob, changeFailed((*coord.Queue).Retry)), bind(&wire.DiscardJob, changeFailed((*coord.Queue).Discard)),
	}
}

// bind returns a route that validates the queue name in the path before it calls handle.
func bind[Q, A any](e *wire.Endpoint[Q, A], handle func(*httpapi.Request, *Q) (A, error)) httpapi.Route {
	return httpapi.BindRequest(e, func(r *httpapi.Request, body *Q) (none A, _ error) {
		if r.Name == "" || !utf8.ValidString(r.Name) {
			return none, httpapi.Invalid("the name of the queue is empty or not valid UTF-8", "end the path with the name of the queue")
		}
		return handle(r, body)
	})
}

// options appends the queue options that all requests use to the given ones. They disable logging,
// because the failures of a client's jobs do not belong in the member's log.
func options(more ...coord.Option) []coord.Option {
	return append(more, coord.OnlyAddedJobs(), coord.Logger(slog.New(slog.DiscardHandler)))
}

func add(r *httpapi.Request, body *wire.NewJob) (wire.AddedJob, error) {
	p, q := &r.Params, coord.NewQueue(r.Store, r.Name, options()...)
	out := wire.AddedJob{Queue: r.Name, ID: p.Text("id"), Added: true}
	remember := cmp.Or(p.Duration("remember"), coord.DefaultRemember)
	data, err := wire.RequiredBytes("data", body.Data, body.DataBase64)
	switch err = cmp.Or(err, p.Err()); {
	case err != nil:
	case p.Has("id"):
		out.Added, err = q.AddWithID(r.Context(), out.ID, data, remember)
	case p.Has("remember"):
		err = httpapi.Invalid(`the parameter "remember" needs "id"`, "add id, or remove remember")
	case r.Seed() != nil: // each copy of the request reports the same ID
		out.ID = base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(r.Seed()[:16])
		_, err = q.AddWithID(r.Context(), out.ID, data, 0)
	default:
		out.ID, err = q.Add(r.Context(), data)
	}
	return out, err
}

// changeFailed returns a handler that looks up a failed job and passes it to the callback. The job
// is either waiting for a retry, or is a dead letter.
func changeFailed(
	change func(*coord.Queue, context.Context, coord.JobInfo) error,
) func(*httpapi.Request, *wire.None) (wire.ChangedQueue, error) {
	return func(r *httpapi.Request, _ *wire.None) (wire.ChangedQueue, error) {
		r.Params.Require("entry", "ENTRY, from GET /v1/queues/NAME")
		if r.Params.Err() != nil {
			return wire.ChangedQueue{}, r.Params.Err()
		}
		q := coord.NewQueue(r.Store, r.Name, options()...)
		j, err := q.FailedJob(r.Context(), r.Params.Text("entry"))
		if err == nil {
			err = change(q, r.Context(), j)
		} else if errors.Is(err, coord.ErrNotFailed) {
			err = r.UnlessDone(r.Name+"/", err)
		}
		return wire.ChangedQueue{Queue: r.Name}, err
	}
}
