package etcdapi

import (
	"bytes"
	"slices"
	"sync"
	"weak"

	"github.com/concord-kv/concord/kv"
)

type eventEncoding struct {
	id     int // for [kv.SharedEvent.Encoded]
	encode func(*kv.Event) []byte
}

// encodedBatch contains several events and their joined encodings. It is immutable.
type encodedBatch struct {
	events   []*kv.SharedEvent
	encoding int
	data     []byte
}

// lastBatch caches the most recently encoded batch of events, because all watches of a key usually
// send the same batch. The garbage collector may clear the cache. The zero value is ready for use.
type lastBatch struct {
	mu    sync.Mutex
	batch weak.Pointer[encodedBatch]
}

// encode encodes the events and concatenates them. The caller must not modify the result.
func (l *lastBatch) encode(events []*kv.SharedEvent, how eventEncoding) []byte {
	if len(events) == 1 {
		return events[0].Encoded(how.id, how.encode)
	}
	l.mu.Lock()
	last := l.batch
	l.mu.Unlock()
	if b := last.Value(); b != nil && b.encoding == how.id && slices.Equal(b.events, events) {
		return b.data
	}
	parts := make([][]byte, 0, 128)
	for _, e := range events {
		parts = append(parts, e.Encoded(how.id, how.encode))
	}
	data := bytes.Join(parts, nil) // does not clear the memory first
	last = weak.Make(&encodedBatch{slices.Clone(events), how.id, data})
	l.mu.Lock()
	l.batch = last
	l.mu.Unlock()
	return data
}
