// Package clusterclock lets a put keep the expiry time of a key.
//
// A remaining TTL cannot do that: it becomes wrong while the put is on its way, and the errors of
// many updates add up. Such a put therefore names the time itself, in [kv.Op.Expires]. Its TTL is
// only the estimate for a cluster of 0.8.0 below feature level 5.
package clusterclock

import (
	"time"

	"github.com/concord-kv/concord/kv"
)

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
