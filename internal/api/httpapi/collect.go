package httpapi

import (
	"context"

	"github.com/concord-kv/concord/kv"
)

// These constants estimate the memory that a handler needs to decode one key and to include it in the response. The estimate is
// bytesPerKey, plus copiesOfText times the number of bytes that the handler retains of the key and its value.
const bytesPerKey, copiesOfText = 1 << 10, 4

// Collecting returns a store for a handler that decodes and retains the keys of several reads. The store
// reserves memory after each read. text returns how many bytes of a key and its value the handler retains,
// or 0 if the handler skips the key.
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
