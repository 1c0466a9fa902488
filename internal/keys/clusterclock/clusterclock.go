// Package clusterclock lets a put keep the expiry time of a key.
//
// A remaining TTL cannot do that: it becomes wrong while the put is on its way, and the errors of
// many updates add up. Such a put therefore names the time itself, in [kv.Op.Expires]. Its TTL is
// only the estimate for clusters below [Level].
package clusterclock

import (
	"slices"
	"time"

	"github.com/concord-kv/concord/kv"
)

// Level is the feature level from which the log can contain [kv.Op.Expires]. A member whose program
// supports this level accepts the field in requests, whatever the level of its cluster is.
const Level = 5

// Reading relates the cluster time to the clock of this process.
type Reading struct {
	// Cluster is the time in the header of a response.
	Cluster kv.Time
	// Local is when the request was sent. With the time of the response, each update would add its
	// latency to the TTL.
	Local time.Time
}

// SetExpiry makes the key of put expire at the given time. It does nothing if expires is 0.
func (r Reading) SetExpiry(put *kv.Op, expires kv.Time) {
	if expires == 0 {
		return
	}
	put.Expires = expires
	put.TTL = validTTL(expires.Sub(r.Cluster) - time.Since(r.Local))
}

// validTTL never returns 0, which would make the key permanent.
func validTTL(left time.Duration) time.Duration { return min(max(left, time.Millisecond), kv.MaxTTL) }

// RemoveExpires makes the puts of t use only their TTLs. If now is not 0, the TTLs are computed
// again from this cluster time. The function copies the slices that it changes.
func RemoveExpires(t *kv.Txn, now kv.Time) {
	t.Success = withoutExpires(t.Success, now)
	t.Failure = withoutExpires(t.Failure, now)
}

func withoutExpires(ops []kv.Op, now kv.Time) []kv.Op {
	if !hasExpires(ops) {
		return ops
	}
	ops = slices.Clone(ops)
	for i := range ops {
		op := &ops[i]
		if op.Kind == kv.OpTxn {
			op.Txn = new(*op.Txn)
			RemoveExpires(op.Txn, now)
		}
		if op.Expires != 0 && now != 0 {
			latest := now.Add(kv.MaxTTL) // a later time would overflow the duration
			op.TTL = validTTL(min(op.Expires, latest).Sub(now))
		}
		op.Expires = 0
	}
	return ops
}

// HasExpires reports whether a put of t or of a nested transaction has an expiry time.
func HasExpires(t *kv.Txn) bool { return hasExpires(t.Success) || hasExpires(t.Failure) }

func hasExpires(ops []kv.Op) bool {
	for i := range ops {
		op := &ops[i]
		if op.Expires != 0 || op.Kind == kv.OpTxn && HasExpires(op.Txn) {
			return true
		}
	}
	return false
}
