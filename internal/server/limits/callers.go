package limits

import (
	"hash/maphash"
	"sync"
	"time"
)

// A callerTable is a hash table with a fixed size, to limit its memory use. It has 64 shards, 64
// buckets per shard, and 8 entries per bucket.
const (
	tableShards = 64
	tableSets   = 64
	tableWays   = 8
)

// callerEntry is the state of one caller in a callerTable. [rateLimiter] describes its fields.
type callerEntry struct {
	key   uint64
	value int64
	extra int64
}

type callerTable struct {
	// seed randomizes the hash, so that an attacker cannot choose which client to evict from the
	// table.
	seed   maphash.Seed
	shards [tableShards]struct {
		mu     sync.Mutex
		places [tableSets][tableWays]callerEntry
		_      [40]byte
	}
}

func newCallerTable() *callerTable { return &callerTable{seed: maphash.MakeSeed()} }

// lock returns the table entry for key, and the locked mutex that protects it. The caller must
// unlock the mutex. If key has no entry, lock evicts another entry to create one.
func (t *callerTable) lock(key uint64) (p *callerEntry, unlock *sync.Mutex) {
	shard := &t.shards[key%tableShards]
	set := &shard.places[key/tableShards%tableSets]
	shard.mu.Lock()
	oldest := &set[0]
	for i := range set {
		if p := &set[i]; p.key == key {
			return p, &shard.mu
		} else if p.value < oldest.value {
			oldest = p
		}
	}
	*oldest = callerEntry{key: key}
	return oldest, &shard.mu
}

// key returns a nonzero hash that identifies a caller. kind says what the name refers to: 'u' for a
// user, 't' for a token, 'a' for a non-IP address.
func (t *callerTable) key(kind byte, name string) uint64 {
	var h maphash.Hash
	h.SetSeed(t.seed)
	_ = h.WriteByte(kind)
	_, _ = h.WriteString(name)
	return max(1, h.Sum64())
}

func (t *callerTable) addressKey(a address) uint64 {
	if !a.ip.IsValid() {
		return t.key('a', a.name)
	}
	bytes := a.ip.As16()
	return max(1, maphash.Bytes(t.seed, bytes[:]))
}

// rateLimiter limits each client's request rate with the generic cell rate algorithm (ITU-T I.371,
// annex A, virtual scheduling).
type rateLimiter struct {
	// The table has one entry per client:
	//   - callerEntry.value is the time at which the client may send a full burst again.
	//   - callerEntry.extra is the client's rate limit, as the time between two requests.
	*callerTable
	epoch           time.Time
	interval, burst time.Duration
}

// newRateLimiter returns a limiter that admits perSecond requests per second from each caller on
// average, and burst requests at once. If perSecond is 0, take admits all requests.
func newRateLimiter(perSecond float64, burst int) *rateLimiter {
	var interval time.Duration
	if perSecond > 0 {
		interval = max(1, time.Duration(float64(time.Second)/perSecond))
	}
	return &rateLimiter{callerTable: newCallerTable(), epoch: time.Now(), interval: interval, burst: interval * time.Duration(burst)}
}

// take admits one request of a client, and returns 0. If the client has reached its rate limit,
// take instead returns how long the client must wait. The argument identifies the client.
func (r *rateLimiter) take(key uint64) (wait time.Duration) {
	if r.interval == 0 {
		return 0
	}
	wait, _ = r.reserve(key, r.interval, r.burst, 0)
	return wait
}

// reserve counts a request towards a client's rate limit, and returns how long the request must
// wait. If the wait would be too long, it counts nothing and returns false.
func (r *rateLimiter) reserve(key uint64, interval, burst, longest time.Duration) (wait time.Duration, ok bool) {
	now := int64(time.Since(r.epoch))
	p, lock := r.lock(key)
	defer lock.Unlock()
	if p.extra != int64(interval) { // a new rate applies at once
		p.value, p.extra = now, int64(interval)
	}
	done := max(p.value, now) + int64(interval)
	wait = max(0, time.Duration(done-now)-burst)
	if wait > longest {
		return wait, false
	}
	p.value = done
	return wait, true
}

// keyedCounter limits the number of open connections of each address to max. If
// max is 0, there is no limit.
type keyedCounter struct {
	max    int
	mu     sync.Mutex
	counts map[uint64]int
}

// acquire counts a new connection of the address with this key. It returns false instead if the
// address already has t.max+extra connections.
func (t *keyedCounter) acquire(key uint64, extra int) bool {
	if t.max == 0 {
		return true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.counts[key] >= t.max+extra {
		return false
	}
	if t.counts == nil {
		t.counts = map[uint64]int{}
	}
	t.counts[key]++
	return true
}

func (t *keyedCounter) release(key uint64) {
	if t.max == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts[key]--
	if t.counts[key] == 0 {
		delete(t.counts, key)
	}
}
