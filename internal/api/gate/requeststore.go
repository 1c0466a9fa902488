package gate

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"sync/atomic"

	"github.com/concord-kv/concord/internal/sys/workqueue"
	"github.com/concord-kv/concord/kv"
)

// RequestStore is the store for one request of the HTTP API. Its calls have the same limits as gRPC
// calls. It must not be used by several goroutines at once, except for watches.
type RequestStore struct {
	kv.Store // with the caller and the quota
	gate     *Gate
	memory   ResultMemory
	memoryMu sync.Mutex // keeps a watch from releasing memory during another call

	// The memory covers the sum of these two sizes.
	lastResult int64 // of the last store call
	collected  int64 // see Reserve
	// repeats is true if Collect has waited for the memory of the whole request.
	repeats bool
	// hasWritten is true after a write of the request, whose further calls no queue may refuse.
	hasWritten atomic.Bool
}

// RequestStore returns the store for a request. ctx and the context of each call must contain the
// caller; otherwise the caller is anonymous.
func (g *Gate) RequestStore(ctx context.Context, from Origin) *RequestStore {
	s := &RequestStore{Store: g.identified, gate: g, memory: g.ResultMemory(ctx, from)}
	if g.IsCurrent(ctx) {
		s.Store = g.renewing
	}
	return s
}

// Range implements [kv.KV]. The memory for the result is reserved until the next call or until
// Release.
func (s *RequestStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if own := r.Reserve; own == nil {
		r.Reserve = s.reserveResult
	} else {
		r.Reserve = func(bytes int64) error {
			if err := own(bytes); err != nil {
				return err
			}
			return s.reserveResult(bytes)
		}
	}
	return callWithMemory(s, func() (kv.RangeResult, error) { return s.Store.Range(s.stepContext(ctx), r) })
}

func (s *RequestStore) stepContext(ctx context.Context) context.Context {
	if s.hasWritten.Load() {
		return workqueue.Started(ctx)
	}
	return ctx
}

// OnWait sets a function that is called before each wait for memory. Its result is called
// afterwards.
func (s *RequestStore) OnWait(f func() (done func())) { s.memory.onWait = f }

// keepsMemory reports whether the memory covers more than the result of the last call.
func (s *RequestStore) keepsMemory() bool { return s.collected > UnreservedBytes || s.repeats }

func (s *RequestStore) reserveResult(bytes int64) error {
	s.lastResult = bytes
	if s.keepsMemory() {
		return s.memory.Grow(s.collected + bytes)
	}
	return s.memory.Reserve(bytes)
}

func callWithMemory[R any](s *RequestStore, call func() (R, error)) (R, error) {
	s.memoryMu.Lock()
	defer s.memoryMu.Unlock()
	if !s.keepsMemory() {
		return Read(&s.memory, call)
	}
	res, err := call()
	return res, s.explainShortage(err)
}

// Txn implements [kv.KV]. The memory for the result is reserved until the next call or until
// Release.
func (s *RequestStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if _, err := s.gate.cfg.Limits.CheckTxn(&t); err != nil {
		return kv.TxnResult{}, err
	}
	t.Reserve = s.reserveResult
	res, err := callWithMemory(s, func() (kv.TxnResult, error) { return s.Store.Txn(s.stepContext(ctx), t) })
	if err == nil && !t.ReadOnly() {
		s.hasWritten.Store(true)
	}
	return res, err
}

// Grant implements [kv.Store]. It counts as a write, because a refusal of the next step would leave
// the lease behind.
func (s *RequestStore) Grant(ctx context.Context, g kv.Grant) (kv.LeaseResult, error) {
	res, err := s.Store.Grant(ctx, g)
	if err == nil {
		s.hasWritten.Store(true)
	}
	return res, err
}

// Watch starts a watch. It first releases the memory reserved for the result of the previous call
// on s, so that other requests can use this memory while the watch waits.
func (s *RequestStore) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	s.releaseLastResult()
	return s.Store.Watch(ctx, w)
}

func (s *RequestStore) releaseLastResult() {
	s.memoryMu.Lock()
	defer s.memoryMu.Unlock()
	s.lastResult = 0
	if !s.keepsMemory() {
		s.memory.Release()
	}
}

// Feed starts a watch that delivers its events to a handler; see [kv.CallbackWatcher]. ctx must
// carry the identity of the client.
func (s *RequestStore) Feed(ctx context.Context, w kv.WatchRequest, to kv.WatchHandler) kv.CallbackWatch {
	w.Reserve = s.memory.limits.StreamMemory(s.memory.from).ReserveEvents
	return s.gate.Feed(ctx, w, to)
}

// Reserve reserves memory for the results of several store calls. bytes is their total size. It
// does not wait, because requests that already hold memory could block each other forever. Call it
// within [RequestStore.Collect], which handles a lack of memory.
func (s *RequestStore) Reserve(bytes int64) error {
	s.collected = max(s.collected, bytes)
	if s.collected <= UnreservedBytes {
		return nil
	}
	return s.explainShortage(s.memory.Grow(s.collected + s.lastResult))
}

// errShortage means that a request holds memory, and needs more than is free.
var errShortage = fmt.Errorf("%w", kv.ErrOverloaded)

func (s *RequestStore) explainShortage(err error) error {
	if !errors.Is(err, errReserve) {
		return err
	}
	return kv.WithNextStep(errShortage, fmt.Sprintf("the request needs at least %d KiB for keys and values, and this memory is not free; "+
		"if it fails again, select fewer keys or raise --memory-limit", (s.collected+s.lastResult)>>10))
}

// Collect is like [Read] for a function that keeps the results of several calls. The function must
// be repeatable, and must drop these results when it fails.
func (s *RequestStore) Collect(read func() error) error {
	for {
		err := read()
		if !errors.Is(err, errShortage) {
			return err
		}
		s.Release()
		if err := s.memory.waitForNeeded(); err != nil {
			return err
		}
		s.repeats = true
	}
}

// Release ends all memory reservations that s has made for the results of its calls.
func (s *RequestStore) Release() {
	s.memoryMu.Lock()
	defer s.memoryMu.Unlock()
	s.memory.Release()
	s.lastResult, s.collected, s.repeats = 0, 0, false
}
