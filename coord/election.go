package coord

import (
	"context"
	"errors"
	"iter"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// ErrNotLeader: this process does not lead the election.
var ErrNotLeader = &kv.Error{Code: kv.FailedPrecondition, Message: "this process is not the leader of the election"}

// Election elects one process as the leader. Each candidate has a value, for example its
// address. An Election is an exclusive lock whose holder publishes a value; use [Lead] if you
// do not need the value. Its methods are safe for concurrent use.
type Election struct {
	store kv.Store
	name  string
	opts  options

	mu   sync.Mutex // guards lock
	lock *Lock      // nil while this process is not the leader
}

// NewElection returns the election with the given name. The options [Shared], [Slots] and [Info]
// have no effect.
func NewElection(s kv.Store, name string, opts ...Option) *Election {
	o := newOptions(opts)
	o.slots = 1
	return &Election{store: s, name: name, opts: o}
}

// Campaign waits until this process is the leader and publishes value. The process is the leader
// until the context of the returned lock ends. ctx limits only the wait. If the process is already
// the leader, Campaign only publishes the value.
func (e *Election) Campaign(ctx context.Context, value string) (*Lock, error) {
	if err := e.opts.check(e.name); err != nil {
		return nil, err
	}
	if err := checkElectionValue(value); err != nil {
		return nil, err
	}
	if l := e.current(); l != nil {
		if l.ctx.Err() == nil {
			return l, e.Proclaim(ctx, value)
		}
		_ = l.Release(ctx) // the leadership was lost, but the lease can exist
	}
	l, err := acquire(ctx, e.store, e.name, func(*process) []byte { return []byte(value) }, &e.opts)
	if err != nil {
		return nil, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.lock = l
	return l, nil
}

// checkElectionValue rejects a value that would allow several leaders at once. An election is a
// lock, and the leader's value is stored in the lock key. A JSON field "concord_lock" in that value
// could make other clients treat the lock as shared.
func checkElectionValue(value string) error {
	if limit([]byte(value)) == 1 {
		return nil
	}
	err := kv.Errorf(kv.InvalidArgument, "invalid value for an election: its field concord_lock describes a lock with several holders")
	return kv.WithNextStep(err, "remove or rename this field")
}

func (e *Election) current() *Lock {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.lock
}

// Proclaim publishes a new value. It returns [ErrNotLeader] if this process is not the leader.
func (e *Election) Proclaim(ctx context.Context, value string) error {
	if err := checkElectionValue(value); err != nil {
		return err
	}
	l := e.current()
	if l == nil {
		return ErrNotLeader
	}
	_, err := kv.Put(ctx, Fenced(e.store, l), l.place.key, value, kv.WithLease(l.lease.id))
	if errors.Is(err, ErrLost) {
		return ErrNotLeader
	}
	return err
}

// Resign ends the leadership of this process, so that the next candidate becomes the leader. It
// has no effect if this process is not the leader.
func (e *Election) Resign(ctx context.Context) error {
	e.mu.Lock()
	l := e.lock
	e.lock = nil
	e.mu.Unlock()
	if l == nil {
		return nil
	}
	return l.Release(ctx)
}

// Leader describes the leader of an election.
type Leader struct {
	// Key is the key of the leader. It is empty if there is no leader.
	Key string
	// Value is the value that the leader has published.
	Value string
	Lease kv.LeaseID
	// Token is the fencing token of the leader, see [Lock.Token].
	Token kv.Revision
}

// Leader returns the current leader.
func (e *Election) Leader(ctx context.Context) (Leader, error) {
	l, _, err := e.oldest(ctx)
	return l, err
}

// Observe yields the current leader, and then each new leader and each new value. If there is
// no leader, it yields a [Leader] with an empty Key. It can skip values that were replaced
// quickly.
//
// If the store is temporarily unavailable, Observe yields an error: the last leader may be
// outdated. It notices an outage within about ten seconds. If the caller does not end the loop,
// Observe then continues. After any other error, and when ctx ends, Observe ends.
func (e *Election) Observe(ctx context.Context) iter.Seq2[Leader, error] {
	return func(yield func(Leader, error) bool) {
		var last Leader
		upToDate := false // the caller has received last, and no error after it
		for ctx.Err() == nil {
			leader, at, err := e.oldestInTime(ctx)
			if err == nil {
				if !upToDate || leader != last {
					last = leader
					upToDate = true
					if !yield(leader, nil) {
						return
					}
				}
				err = e.waitChange(ctx, leader, at)
			}
			if err == nil {
				continue
			}
			if ctx.Err() != nil {
				return
			}
			wantsMore := yield(Leader{}, err)
			if !wantsMore || !retry.Temporary(err) {
				return
			}
			upToDate = false
			retry.SleepWhileOpen(ctx, e.store, retryPause)
		}
	}
}

// oldest returns the leader, which is the candidate with the oldest key, and the current revision.
func (e *Election) oldest(ctx context.Context) (Leader, kv.Revision, error) {
	prefix := []byte(e.name + "/")
	r := kv.Range{Key: prefix, End: kv.Prefix(prefix), Limit: 1, Sort: kv.Sort{By: kv.SortByCreate, Order: kv.Ascending}}
	for {
		res, err := e.store.Range(ctx, r)
		if err != nil {
			return Leader{}, 0, err
		}
		for i := range res.KVs {
			k := &res.KVs[i]
			if name, ok := lockOf(k); ok && name == e.name {
				return Leader{Key: string(k.Key), Value: string(k.Value), Lease: k.Lease, Token: k.CreateRevision}, res.Revision, nil
			}
		}
		if !res.More {
			return Leader{}, res.Revision, nil
		}
		r.Limit = 0 // the oldest key belongs to another election whose name starts with this name
	}
}

// confirmInterval is how often [Election.Observe] reads the leader again while nothing changes. The
// purpose of this read is to detect outages. The watch of a network client does not report them,
// but silently waits for another member.
const confirmInterval = 5 * time.Second

// oldestInTime is like oldest, but waits at most for confirmInterval. A network client would
// otherwise repeat the read silently until the deadline of ctx.
func (e *Election) oldestInTime(ctx context.Context) (Leader, kv.Revision, error) {
	ctx, cancel := context.WithTimeout(ctx, confirmInterval)
	defer cancel()
	return e.oldest(ctx)
}

// waitChange waits for a change of the leader's key or, without a leader, for a new candidate. It
// returns nil after confirmInterval at the latest.
func (e *Election) waitChange(ctx context.Context, leader Leader, at kv.Revision) error {
	w := kv.WatchRequest{Key: []byte(leader.Key), Start: at + 1, RequireLeader: true}
	if leader.Key == "" {
		w.Key = []byte(e.name + "/")
		w.End = kv.Prefix(w.Key)
		w.NoDelete = true
	}
	// Use a timer instead of a context deadline. A deadline would be sent to the server, which
	// could then end the watch with an error just before the local timeout.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.AfterFunc(retry.Jitter(confirmInterval), cancel)
	err := waitEvent(ctx, e.store, w)
	hasExpired := !timer.Stop()
	if hasExpired {
		return nil
	}
	return err
}
