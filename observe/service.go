package observe

import (
	"net/netip"
	"time"
)

// WatchKind is the type of a [Watch] event.
type WatchKind uint8

// The kinds of [Watch].
const (
	WatchCreated WatchKind = iota + 1
	WatchCancelled
	// WatchDispatched: the watch received events.
	WatchDispatched
	// WatchLagging: the watch is behind. It has received only a part of the new changes so far.
	WatchLagging
)

var watchNames = [...]string{"", "watch.created", "watch.cancelled", "watch.dispatched", "watch.lagging"}

// Watch is an event of a watch that this member serves.
type Watch struct {
	Kind WatchKind
	// Streams is the number of open watches.
	Streams int
	// Events is the number of events that the watch received, and Revision the revision
	// of the last one.
	Events   int
	Revision int64
	// Lag is the number of revisions that the watch has not yet received.
	Lag int64
}

func (e Watch) Name() string { return nameOf(watchNames[:], e.Kind) }

// LeaseKind is the type of a [Lease] event.
type LeaseKind uint8

// The kinds of [Lease].
const (
	LeaseGranted LeaseKind = iota + 1
	LeaseRenewed
	LeaseRevoked
	LeaseExpired
)

var leaseNames = [...]string{"", "lease.granted", "lease.renewed", "lease.revoked", "lease.expired"}

// Lease is the event of a granted, renewed, revoked or expired lease. Each member reports it
// when it applies the change.
type Lease struct {
	Kind LeaseKind
	ID   int64
	// TTL is the granted TTL. It is 0 for a revoked or expired lease.
	TTL time.Duration
	// Active is the number of leases after the log entry was applied.
	Active int
}

func (e Lease) Name() string { return nameOf(leaseNames[:], e.Kind) }

const expiryName = "ttl.cleanup"

// Expiry is the deletion of keys whose TTL has expired.
type Expiry struct {
	// Keys is the number of keys that were found to be expired. A key counts even if it survived
	// because a client wrote it again just before the deletion.
	Keys     int
	Revision int64
	// Duration is the time to apply the log entry.
	Duration time.Duration
}

func (e Expiry) Name() string { return expiryName }

const compactionName = "compaction.applied"

// Compaction is the event that old revisions were deleted, either because a client requested it or
// because they were too old. The member frees the memory later, in the background.
type Compaction struct {
	// Revision is the oldest readable revision.
	Revision int64
	// Revisions is the number of deleted revisions.
	Revisions int64
}

func (e Compaction) Name() string { return compactionName }

// AuthKind is the type of an [Auth] event.
type AuthKind uint8

// The kinds of [Auth].
const (
	LoggedIn AuthKind = iota + 1
	// LoginFailed: the user name or the password is wrong.
	LoginFailed
	// Denied: an authenticated caller lacks the permission.
	Denied
	// UnknownCaller: the token or certificate of the caller is invalid.
	UnknownCaller
)

var authNames = [...]string{"", "auth.login", "auth.login_failed", "auth.denied", "auth.unknown"}

// Auth is a login or a rejected request.
type Auth struct {
	Kind AuthKind
	// User is the name in the login or request. It is empty for an anonymous caller.
	User string
	// Op is the requested operation.
	Op Op
	// Address is the IP address of the client, or the zero value if it is unknown.
	Address netip.Addr
}

func (e Auth) Name() string { return nameOf(authNames[:], e.Kind) }

// LimitKind is the type of a [Limit] event.
type LimitKind uint8

// The kinds of [Limit].
const (
	// LimitHit: a request was rejected because of a limit, or a limit such as the memory limit
	// was reached.
	LimitHit LimitKind = iota + 1
	// LimitCleared: the member is below a limit again, such as the memory limit, and no longer
	// rejects requests because of it.
	LimitCleared
)

var limitNames = [...]string{"", "limit.hit", "limit.cleared"}

// Limit is a limit that was reached.
type Limit struct {
	Kind LimitKind
	// Limit is the name of the limit: for example "memory", "rate", "waiting" or "request size".
	Limit string
	// Who is the user, token or address whose request was rejected. It is empty if the limit
	// applies to all callers.
	Who string
	// Value is the measured amount that reached the limit, and Max is the limit. Both are 0 for a
	// limit that cannot be expressed as one number.
	Value, Max int64
}

func (e Limit) Name() string { return nameOf(limitNames[:], e.Kind) }

const backupName = "backup.created"

// Backup is a backup that this member has created.
type Backup struct {
	Bytes int64
	// Revision is the revision of the store at the end of the backup.
	Revision int64
	Duration time.Duration
	// Err is the reason if the backup is incomplete.
	Err error
}

func (e Backup) Name() string { return backupName }
