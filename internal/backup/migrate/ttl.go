package migrate

import (
	"context"
	"time"

	"github.com/concord-kv/concord/kv"
)

// sameExpiry is the largest difference between two expiry times that count as equal. A TTL starts
// when the target applies the write, and the clock of a cluster stops during an election.
const sameExpiry = 5 * time.Second

// clock converts the cluster time of a store to local time. Only keys of Concord have a TTL, so the
// clock of other stores is never read.
type clock struct {
	store   kv.KV
	cluster kv.Time   // the last reading
	local   time.Time // when the store first reported that reading
	asked   time.Time
}

// expiry returns when k expires, or the zero time if it has no TTL.
func (c *clock) expiry(ctx context.Context, k *kv.KeyValue) (time.Time, error) {
	if k.Expires == 0 {
		return time.Time{}, nil
	}
	if time.Since(c.asked) > time.Second {
		now, err := c.read(ctx, k.Key)
		if err != nil {
			return time.Time{}, err
		}
		c.asked = time.Now()
		if now != c.cluster || c.local.IsZero() {
			c.cluster = now
			c.local = c.asked
		}
	}
	return c.local.Add(k.Expires.Sub(c.cluster)), nil
}

// read returns the cluster time. A range request returns only the time of the last write, so read
// prefers a write that changes nothing.
func (c *clock) read(ctx context.Context, key []byte) (kv.Time, error) {
	written, err := c.store.Txn(ctx, kv.Txn{
		Compare: []kv.Compare{{Key: key, Target: kv.CompareMod, Relation: kv.Less}}, // never true
		Success: []kv.Op{{Kind: kv.OpDelete, Key: key}},
	})
	if err == nil {
		return written.Time, nil
	}
	res, err := c.store.Range(ctx, kv.Range{Key: key, CountOnly: true})
	return res.Time, err
}

// putOf returns the write that copies the source key s. [Copier.setTTLs] adds the TTL, because the
// write can wait in a batch.
func (c *Copier) putOf(ctx context.Context, s *kv.KeyValue, lease kv.LeaseID) (kv.Op, error) {
	expiry, err := c.sourceClock.expiry(ctx, s)
	if !expiry.IsZero() {
		c.expiries[string(s.Key)] = expiry
	}
	return kv.Op{Kind: kv.OpPut, Key: s.Key, Value: s.Value, Lease: lease}, err
}

// setTTLs gives each put the time that its key has left in the source.
func (c *Copier) setTTLs(ops []kv.Op) {
	for i := range ops {
		if expiry, ok := c.expiries[string(ops[i].Key)]; ok {
			ops[i].TTL = max(time.Until(expiry), time.Millisecond)
			delete(c.expiries, string(ops[i].Key))
		}
	}
}
