package coord

import (
	"context"
	"math"
	"strconv"
	"time"

	"github.com/concord-kv/concord/internal/keys/clusterclock"
	"github.com/concord-kv/concord/internal/sys/turn"
	"github.com/concord-kv/concord/kv"
)

// Counter is a number that many processes change, for example to create unique IDs. Its key
// contains the number as decimal text. A counter that does not exist is 0. Its methods are safe for
// concurrent use.
//
// Share one Counter per key in a process. Its calls of Add run one at a time, and each takes as
// long as one write. Separate Counters conflict: n concurrent calls need up to n*n/2 writes.
type Counter struct {
	store kv.KV
	key   []byte
	ttl   time.Duration // of a key that Add creates

	// turn serializes the calls of Add in this process, so that their transactions do not conflict.
	turn turn.Turn
	// This field caches the stored counter, so that Add usually needs only one request.
	last kv.KeyValue
	// clock is the reading from the request that has filled last.
	clock clusterclock.Reading
}

// NewCounter returns the counter with the given name.
func NewCounter(s kv.KV, name string) *Counter { return NewCounterWithTTL(s, name, 0) }

// NewCounterWithTTL returns a counter that starts again at 0 when the TTL has passed, for example
// to limit a rate. The TTL begins when [Counter.Add] creates the key, and later calls do not extend
// it. An existing key keeps its own lifetime. A TTL of 0 means none; etcd supports no other.
func NewCounterWithTTL(s kv.KV, name string, ttl time.Duration) *Counter {
	return &Counter{store: s, key: []byte(name), ttl: ttl, turn: turn.New()}
}

// Value returns the current number.
func (c *Counter) Value(ctx context.Context) (int64, error) {
	res, err := c.store.Range(ctx, kv.Range{Key: c.key})
	if err != nil || len(res.KVs) == 0 {
		return 0, err
	}
	return c.parse(&res.KVs[0])
}

// parse returns the number in the value of k. An empty value is 0.
func (c *Counter) parse(k *kv.KeyValue) (int64, error) {
	if len(k.Value) == 0 {
		return 0, nil
	}
	n, err := strconv.ParseInt(string(k.Value), 10, 64)
	if err != nil {
		return 0, kv.Errorf(kv.FailedPrecondition, "the key %q is not a counter: its value is not a whole number of at most 64 bits", c.key)
	}
	return n, nil
}

// Add adds delta and returns the new number. If the error matches [kv.ErrUnavailable], the counter
// may or may not have been changed.
//
// The key keeps its lease and its expiry time; see [kv.Op.Expires]. If the key does not exist, for
// example after its expiry, Add creates it. The new key is permanent, unless the counter comes from
// [NewCounterWithTTL].
func (c *Counter) Add(ctx context.Context, delta int64) (int64, error) {
	if err := c.turn.Take(ctx); err != nil {
		return 0, err
	}
	defer c.turn.End()
	for firstAttempt := true; ; firstAttempt = false {
		n, err := c.parse(&c.last)
		outOfRange := sumOverflows(n, delta)
		unusable := err != nil || outOfRange
		switch {
		case unusable && firstAttempt:
			// The counter's cached value (c.last) is invalid or would overflow, but it may just be
			// outdated. Clear it and retry, so that the transaction reads the current value.
			c.last = kv.KeyValue{}
			continue
		case err != nil:
			return 0, err
		case outOfRange:
			return n, kv.Errorf(kv.OutOfRange, "counter %q: %d%+d is outside the range of a 64-bit number", c.key, n, delta)
		}
		value := strconv.AppendInt(nil, n+delta, 10)
		put := kv.Op{Kind: kv.OpPut, Key: c.key, Value: value, IgnoreLease: c.last.Lease != 0}
		creates := c.last.ModRevision == 0
		if creates {
			put.TTL = c.ttl
		}
		c.clock.SetExpiry(&put, c.last.Expires)
		sent := time.Now()
		res, err := c.store.Txn(ctx, kv.Txn{
			Compare: []kv.Compare{{Key: c.key, Target: kv.CompareMod, Number: int64(c.last.ModRevision)}},
			Success: []kv.Op{put},
			Failure: []kv.Op{{Kind: kv.OpRange, Range: &kv.Range{Key: c.key}}},
		})
		switch {
		case err != nil:
			return 0, err
		case res.Succeeded:
			c.last.Value = value
			c.last.ModRevision = res.Revision
			if creates && c.ttl > 0 {
				c.last.Expires = res.Time.Add(c.ttl)
				c.clock = clusterclock.Reading{Cluster: res.Time, Local: sent}
			}
			return n + delta, nil
		}
		c.last = kv.KeyValue{}
		if found := res.Ops[0].Range.KVs; len(found) > 0 {
			c.last = found[0]
			c.clock = clusterclock.Reading{Cluster: res.Time, Local: sent}
		}
	}
}

func sumOverflows(n, delta int64) bool {
	if delta > 0 {
		return n > math.MaxInt64-delta
	}
	return n < math.MinInt64-delta
}
