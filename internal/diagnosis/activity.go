package diagnosis

import (
	"net/netip"
	"time"

	"github.com/concord-kv/concord/kv"
)

// ManyKeys is the number of keys whose loss at one moment is an [Activity].
const ManyKeys = 100

// Activity receives events that can harm an application, with the keys that they concern. Its
// methods are safe for concurrent use, and do not block.
type Activity interface {
	// Denied notes a request for which the client lacks a permission. action is a verb.
	Denied(by Actor, action string)
	// Deleted counts the keys that one request has deleted.
	Deleted(by Actor, keys int64, at kv.Revision)
	// Expired counts a lease. keys is the number of keys that its log entry has deleted, which can
	// include those of other leases. creator is empty if it is unknown.
	Expired(creator string, ttl time.Duration, keys int64)
}

// Actor is the client of a request. Name is empty for an anonymous one.
type Actor struct {
	Name    string
	Address netip.Addr
	// Key and End select the keys that the event concerns. They are valid only during the call.
	Key, End []byte
}
