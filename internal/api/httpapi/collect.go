package httpapi

import (
	"context"

	"github.com/concord-kv/concord/kv"
)

// These constants estimate the memory that a handler needs to decode one key and add it to the
// response. The estimate is bytesPerKey + copiesOfText*n, where n is the number of key and value
// bytes that the handler keeps.
const bytesPerKey, copiesOfText = 1 << 10, 4

// Collect calls read with a new [CallTimeout]. If read fails because [Store.Reserve] has found too
// little memory, Collect waits for this memory and calls read again.
func (r *Request) Collect(ctx context.Context, read func(context.Context) error) error {
	defer r.PauseTimeout()()
	outer, inner := r.timeout, newCallTimeout(ctx)
	r.timeout = inner
	defer func() {
		inner.stop()
		r.timeout = outer
	}()
	return r.Store.Collect(func() error { return read(inner) })
}

// Collecting wraps a store so that each read reserves memory for its result. It is for HTTP
// handlers that collect the results of several reads.
//
// Given a key-value pair, the callback returns how many of its bytes the handler keeps in memory.
func Collecting(s Store, text func(*kv.KeyValue) int) Store {
	return &collectingStore{Store: s, text: text}
}

type collectingStore struct {
	Store
	text  func(*kv.KeyValue) int
	bytes int64
}

func (s *collectingStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	res, err := s.Store.Range(ctx, r)
	if err != nil {
		return res, err
	}
	for i := range res.KVs {
		if n := s.text(&res.KVs[i]); n > 0 {
			s.bytes += bytesPerKey + copiesOfText*int64(n)
		}
	}
	return res, s.Reserve(s.bytes)
}
