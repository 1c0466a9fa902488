package wiring

import (
	"net/netip"
	"time"

	"github.com/concord-kv/concord/kv"
)

// Activity receives events that are no errors, but can harm an application. Its methods are safe
// for concurrent use, and do not block.
type Activity interface {
	// Conflict counts a write whose comparison was false.
	Conflict(by Actor)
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
}
