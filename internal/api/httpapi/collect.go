package httpapi

import (
	"context"

	"github.com/concord-kv/concord/kv"
)

// These constants estimate the memory that a handler needs to decode one key and add it to the response. The estimate is bytesPerKey +
// copiesOfText*n, where n is the number of key and value bytes that the handler keeps.
const bytesPerKey, copiesOfText = 1 << 10, 4

// Collecting wraps s so that each read reserves memory for its result. Use it in an HTTP handler that collects the results of several
// reads. The callback returns the number of bytes to reserve for one key-value pair, or 0 if the handler discards that pair.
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
