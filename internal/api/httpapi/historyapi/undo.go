package historyapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// undoTimeout replaces the usual timeout of a request, because an undo can need many transactions.
const undoTimeout = 5 * time.Minute

func (a *api) undo(r *httpapi.Request, body *wire.UndoRequest) (out wire.UndoResult, err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), undoTimeout)
	defer cancel()
	defer context.AfterFunc(r.Request.Context(), cancel)()
	r.Member.KeepLogin(ctx, r.Request)
	request, err := a.undoRequest(r.Context(), body)
	if err != nil {
		return out, err
	}
	request.Reserve = r.Store.Reserve
	store := history.Join(&serialStore{Store: r.Store, SchemaAdmin: a.schemas}, a.journal)
	var plan *history.Plan
	err = r.Collect(ctx, func(context.Context) error { // the plan has undoTimeout
		planned, err := history.PlanUndo(ctx, store, request)
		if err == nil {
			plan = planned // a failed plan must not stay in memory during the wait
		}
		return err
	})
	if errors.As(err, new(*history.LastChangeError)) {
		return out, kv.WithNextStep(err, "select the change with the field revisions; GET /v1/history lists the changes")
	} else if err != nil {
		return out, err
	}
	var res history.UndoResult
	if !body.DryRun {
		if err := plan.Check(); err != nil {
			return out, kv.WithNextStep(err, "dry_run lists the keys; partial skips them, and force overwrites later changes")
		}
		if res, err = plan.Commit(ctx); err != nil {
			return out, withResumption(err, &plan.Request, &res)
		}
	}
	return wire.FromUndo(plan, &res, min(cmp.Or(body.Limit, kv.DefaultHistoryLimit), kv.MaxHistoryLimit), kv.HistoryPageBytes), nil
}

func (a *api) undoRequest(ctx context.Context, body *wire.UndoRequest) (r history.UndoRequest, err error) {
	r = history.UndoRequest{Revisions: body.Revisions, Force: body.Force, Partial: body.Partial, Base: body.Base, Limits: a.limits}
	if r.Key, r.End, err = body.Range(); err != nil {
		return r, err
	}
	problem := ""
	switch {
	case body.Limit < 0:
		problem = "the field limit is negative"
	case body.Revisions != nil && len(body.Revisions) == 0:
		// Reject an empty list. Otherwise it would be treated like a request without the list, and
		// such a request undoes the last change.
		problem = "the field revisions is empty"
	case body.Rev != nil && body.At != nil:
		problem = "the fields rev and at cannot be combined"
	case body.Rev != nil && *body.Rev < 1:
		problem = "the field rev must be positive"
	case body.Rev != nil:
		r.To = *body.Rev
	case body.At != nil:
		m, err := httpapi.PastTime("at", *body.At)
		if err != nil {
			return r, err
		}
		r.To, err = a.journal.RevisionAtTime(ctx, m.Time)
		return r, err
	}
	if problem != "" {
		return r, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "%s; nothing was done", problem), "write the request as in "+wire.Undo.Example)
	}
	return r, nil
}

// withResumption tells the user how to resume an undo that has failed halfway. It returns err
// together with the JSON request to send next.
func withResumption(err error, r *history.UndoRequest, res *history.UndoResult) error {
	if res.Keys == 0 {
		return err
	}
	err = wire.WithOutcome(err, wire.OutcomeUnknown)
	again := wire.UndoRequest{KeySelection: wire.SelectKeys(r.Key, r.End), Revisions: r.Revisions, Force: r.Force, Partial: r.Partial}
	if r.To != 0 {
		again.Rev = &r.To
	}
	text, _ := wire.EncodeJSON(again) // this type has an encoding
	return kv.WithNextStep(err, fmt.Sprintf("the undo has written the revisions %v; to resume it, send %s", res.Revisions, text[:len(text)-1]))
}

// serialStore wraps a store so that only one transaction runs at a time. The store of an HTTP
// request is not safe for concurrent use, but an undo reads keys concurrently.
type serialStore struct {
	kv.Store
	kv.SchemaAdmin // used only after a schema has rejected a write
	mu             sync.Mutex
}

func (s *serialStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.Store.Txn(ctx, t)
}
