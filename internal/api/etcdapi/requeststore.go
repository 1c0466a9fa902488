package etcdapi

import (
	"cmp"
	"context"

	"github.com/concord-kv/concord/kv"
)

// RequestStore is the store for one request of the HTTP API. Its calls have the same limits as gRPC
// calls. It must not be used by several goroutines at once, except for watches.
type RequestStore struct {
	kv.Store // with the caller and the quota
	memory   resultMemory

	collected int64 // bytes that Reserve has reserved
	releases  []func()
}

// RequestStore returns the store for a request. ctx contains the client connection.
func (a *API) RequestStore(ctx context.Context) *RequestStore {
	return &RequestStore{Store: a.store, memory: resultMemory{api: a, ctx: ctx}}
}

// Range implements [kv.KV]. The memory for the result is reserved until the next call or until Release.
func (s *RequestStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if own := r.Reserve; own == nil {
		r.Reserve = s.memory.reserve
	} else {
		r.Reserve = func(bytes int64) error { return cmp.Or(own(bytes), s.memory.reserve(bytes)) }
	}
	return retryRead(&s.memory, func() (kv.RangeResult, error) { return s.Store.Range(ctx, r) })
}

// Txn implements [kv.KV]. The memory for the result is reserved until the next call or until Release.
func (s *RequestStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	a := s.memory.api
	size, err := a.opts.Limits.CheckTxn(&t)
	if err != nil {
		return kv.TxnResult{}, err
	}
	if a.inFlight.acquire(int(size)) != nil {
		return kv.TxnResult{}, kv.ErrOverloaded
	}
	defer a.inFlight.release(int(size))
	t.Reserve = s.memory.reserve
	return retryRead(&s.memory, func() (kv.TxnResult, error) { return s.Store.Txn(ctx, t) })
}

// Feed implements [kv.CallbackWatcher]. ctx must contain the caller.
func (s *RequestStore) Feed(ctx context.Context, w kv.WatchRequest, to kv.WatchHandler) kv.CallbackWatch {
	w.Reserve = s.memory.api.EventMemory(s.memory.ctx)
	return s.memory.api.feeder.Feed(ctx, w, to)
}

// Reserve reserves memory for the results of several store calls. The argument bytes is their total
// size. If there is not enough memory, Reserve fails. It does not wait, because requests that
// already hold memory could block each other forever.
func (s *RequestStore) Reserve(bytes int64) error {
	if bytes <= max(s.collected, unreservedBytes) {
		return nil
	}
	step := max(bytes-s.collected, s.collected/4) // few reservations for a growing result
	release, err := s.memory.api.opts.CallerLimits.ReserveResult(s.memory.ctx, step, false)
	if err != nil {
		return err
	}
	s.collected += step
	s.releases = append(s.releases, release)
	return nil
}

// Release releases the memory that is reserved for results.
func (s *RequestStore) Release() {
	s.memory.cancel()
	for _, release := range s.releases {
		release()
	}
	s.collected, s.releases = 0, nil
}

// RequireLeader calls cancel if the cluster has no leader for the time [Options.NoLeader]. The caller
// must call done when its stream ends. cancel must not block.
func (a *API) RequireLeader(cancel context.CancelCauseFunc) (done func()) {
	return a.leader.watch(cancel)
}

// EventMemory returns [StreamMemory.ReserveEvents] for the client of an HTTP request.
func (a *API) EventMemory(request context.Context) func(context.Context, int64) (release func(), err error) {
	return a.opts.CallerLimits.StreamMemory(request).ReserveEvents
}

// AddMemory adds bytes to the memory usage of an HTTP client; see [StreamMemory.Add].
func (a *API) AddMemory(ctx context.Context, bytes int64) (remove func(), err error) {
	return a.opts.CallerLimits.StreamMemory(ctx).Add(bytes)
}
