package coord

import (
	"bytes"
	"sync"
	"time"

	"github.com/concord-kv/concord/kv"
)

// PlaceCache remembers which clients of a [Proxy] hold a lock, and for which keys the others wait.
// Without it, each renewal of a shared lock and each repeated wait reads the lock's queue again.
//
// Use a cache with the store of one member only, because it relies on revisions that are never
// reused. The zero value is ready for use, and safe for concurrent use.
type PlaceCache struct {
	mu sync.Mutex
	// New and used entries are stored in recent. When it is full or old, it replaces earlier.
	recent, earlier map[placeID][]kv.KeyValue
	started         time.Time // of recent
	bytes           int       // of recent
}

// placeID identifies one request for a lock. A key that is created again has another revision.
type placeID struct {
	key     string
	created kv.Revision
}

const (
	// These limits apply to each of the two maps of a cache. The size suits 10,000 waiters.
	placeCacheBytes = 4 << 20
	placeCacheAge   = time.Minute
	// cachedKeyBytes is the approximate memory of a key in the cache, without its name.
	cachedKeyBytes = 128
	// maxCachedKeys keeps the comparisons of an entry below the default limit of a transaction.
	maxCachedKeys = 64
)

// get returns the keys for which a client had to wait at its last read; none if it holds the lock.
// The caller must not modify them. c can be nil.
func (c *PlaceCache) get(p *place) (blocking []kv.KeyValue, ok bool) {
	if c == nil {
		return nil, false
	}
	id := placeID{string(p.key), p.created}
	c.mu.Lock()
	defer c.mu.Unlock()
	if blocking, ok := c.recent[id]; ok {
		return blocking, true
	}
	blocking, ok = c.earlier[id]
	if ok {
		c.store(id, blocking)
	}
	return blocking, ok
}

// put records the result of a read. c can be nil.
func (c *PlaceCache) put(p *place, blocking []kv.KeyValue) {
	if c == nil || len(blocking) > maxCachedKeys {
		return
	}
	names := make([]kv.KeyValue, len(blocking))
	for i, k := range blocking {
		names[i] = kv.KeyValue{Key: bytes.Clone(k.Key), CreateRevision: k.CreateRevision}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.store(placeID{string(p.key), p.created}, names)
}

// store adds an entry. The caller holds c.mu.
func (c *PlaceCache) store(id placeID, blocking []kv.KeyValue) {
	if c.recent == nil || c.bytes > placeCacheBytes || time.Since(c.started) > placeCacheAge {
		c.earlier = c.recent
		c.recent = map[placeID][]kv.KeyValue{}
		c.started = time.Now()
		c.bytes = 0
	}
	c.recent[id] = blocking
	c.bytes += cachedKeyBytes + len(id.key)
	for _, k := range blocking {
		c.bytes += cachedKeyBytes + len(k.Key)
	}
}
