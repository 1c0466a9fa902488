package coord

import (
	"log/slog"
	"time"

	"github.com/concord-kv/concord/kv"
)

// Option is an option of [Do], [Lead], [Register], [Acquire], [NewElection] and [NewQueue].
type Option func(*options)

type options struct {
	slots int // 1 for an exclusive lock, 0 for a shared lock
	ttl   time.Duration
	try   bool
	lease *Lease
	info  any
	log   *slog.Logger

	retries     retryPolicy
	onlyAdded   bool
	keepWaiting bool
}

func newOptions(opts []Option) options {
	o := options{slots: 1, log: slog.Default(), retries: retryPolicy{first: defaultFirstDelay, maxDelay: defaultMaxDelay}}
	for _, opt := range opts {
		opt(&o)
	}
	return o
}

func (o *options) check(name string) error {
	switch {
	case name == "":
		return kv.Errorf(kv.InvalidArgument, "the name of the lock is empty; use at least one character")
	case o.slots < 0:
		return kv.Errorf(kv.InvalidArgument, "invalid number of slots %d: must be at least 1", o.slots)
	case o.ttl < 0:
		return kv.Errorf(kv.InvalidArgument, "invalid TTL %v: must be positive; 0 means %v", o.ttl, DefaultTTL)
	}
	return o.retries.check()
}

// Shared requests a shared lock. Several clients can hold a shared lock at the same time, but
// not while another client holds the lock exclusively. Clients that request the lock
// exclusively wait in the same queue, so that shared locks cannot delay them without end.
func Shared() Option { return func(o *options) { o.slots = shared } }

// Slots allows up to n clients to hold the lock at the same time.
//
// Clients may use different limits. A client obeys its own limit and those of all holders and
// waiters ahead of it. For example, a client with Slots(5) waits behind a holder with Slots(1). A
// holder never loses the lock because of a later client.
func Slots(n int) Option {
	return func(o *options) {
		o.slots = n
		if n < 1 {
			o.slots = -1
		}
	}
}

// TTL sets the TTL of the lease; default [DefaultTTL]. If a process crashes, another process
// can acquire the lock after the TTL. A lock survives an interruption of the connection that
// is shorter than about half of the TTL. etcd accepts only whole seconds.
func TTL(d time.Duration) Option { return func(o *options) { o.ttl = d } }

// Try makes [Acquire] and [Do] return [ErrHeld] instead of waiting for the lock.
func Try() Option { return func(o *options) { o.try = true } }

// KeepWaiting makes a waiting call outlast any outage of the store, even one that began before the
// call. If the client's lease expires meanwhile, the client rejoins the wait queue at its end,
// instead of returning [ErrLost].
//
// The option applies to locks, elections, [Queue.Next] and [DoubleBarrier.Enter]. It has no effect
// together with [Try] or [WithLeaseOf].
func KeepWaiting() Option { return func(o *options) { o.keepWaiting = true } }

// WithLeaseOf attaches the lock to the lease l instead of a new lease. [Lock.Release] then deletes
// the key of the lock, but does not revoke the lease. Two locks with the same name cannot use the
// same lease at the same time.
func WithLeaseOf(l *Lease) Option { return func(o *options) { o.lease = l } }

// Info attaches your own data, a map or a struct, to a lock. The data is stored as JSON, and [List]
// returns it in [LockInfo.Info].
func Info(v any) Option { return func(o *options) { o.info = v } }

// Logger sets where [Lead], [Register] and [Queue.Work] log failures that do not stop them; default
// [slog.Default]. If the logger blocks, it can delay a retry or another call that logs. It never
// delays the renewal of a lease.
func Logger(l *slog.Logger) Option { return func(o *options) { o.log = l } }
