package httpapi

import (
	"context"

	"github.com/concord-kv/concord/kv"
)

// These constants estimate the memory that a handler needs to decode one key and add it to the
// response. The estimate is bytesPerKey + copiesOfText*n, where n is the number of key and value
// bytes that the handler keeps.
const bytesPerKey, copiesOfText = 1 << 10, 4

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
