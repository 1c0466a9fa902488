package gate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"

	"github.com/concord-kv/concord/kv"
)

// RequestStore is the store for one request of the HTTP API. Its calls have the same limits as gRPC
// calls. It must not be used by several goroutines at once, except for watches.
type RequestStore struct {
	kv.Store // with the caller and the quota
	gate     *Gate
	memory   ResultMemory
	memoryMu sync.Mutex // keeps a watch from releasing memory during another call

	collected int64 // bytes that Reserve has reserved
	releases  []func()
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
		r.Reserve = s.memory.Reserve
	} else {
		r.Reserve = func(bytes int64) error { return cmp.Or(own(bytes), s.memory.Reserve(bytes)) }
	}
	s.memoryMu.Lock()
	defer s.memoryMu.Unlock()
	return Read(&s.memory, func() (kv.RangeResult, error) { return s.Store.Range(ctx, r) })
}

// Txn implements [kv.KV]. The memory for the result is reserved until the next call or until
// Release.
func (s *RequestStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	size, err := s.gate.cfg.Limits.CheckTxn(&t)
	if err != nil {
		return kv.TxnResult{}, err
	}
	if err := s.gate.BeginWrite(int(size)); err != nil {
		return kv.TxnResult{}, err
	}
	defer s.gate.EndWrite(int(size))
	t.Reserve = s.memory.Reserve
	s.memoryMu.Lock()
	defer s.memoryMu.Unlock()
	return Read(&s.memory, func() (kv.TxnResult, error) { return s.Store.Txn(ctx, t) })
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
	s.memory.Release()
}

// Feed starts a watch that delivers its events to a handler; see [kv.CallbackWatcher]. ctx must
// carry the identity of the client.
func (s *RequestStore) Feed(ctx context.Context, w kv.WatchRequest, to kv.WatchHandler) kv.CallbackWatch {
	w.Reserve = s.memory.limits.StreamMemory(s.memory.from).ReserveEvents
	return s.gate.Feed(ctx, w, to)
}

// Reserve reserves memory for the results of several store calls. bytes is their total
// size. If there is not enough memory, Reserve fails. It does not wait, because requests that
// already hold memory could block each other forever.
func (s *RequestStore) Reserve(bytes int64) error {
	if bytes <= max(s.collected, UnreservedBytes) {
		return nil
	}
	step := max(bytes-s.collected, s.collected/4) // few reservations for a growing result
	release, err := s.memory.limits.ReserveResult(s.memory.ctx, s.memory.from, step, false)
	// If the memory cannot be reserved, advise the user to select fewer keys. A retry alone may not
	// help, because this request itself may have used up the memory.
	if errors.Is(err, kv.ErrOverloaded) {
		return kv.WithNextStep(err, fmt.Sprintf("the request needs at least %d KiB for keys and values, and this memory is not free; "+
			"if it fails again, select fewer keys or raise --memory-limit", bytes>>10))
	}
	if err != nil {
		return err
	}
	s.collected += step
	s.memory.holdsOther = true
	s.releases = append(s.releases, release)
	return nil
}

// Release ends all memory reservations that s has made for the results of its calls.
func (s *RequestStore) Release() {
	s.releaseLastResult()
	for _, release := range s.releases {
		release()
	}
	s.collected, s.releases = 0, nil
	s.memory.holdsOther = false
}
