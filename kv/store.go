package kv

import (
	"context"
	"iter"
	"time"
)

// Store is the interface of a Concord store, embedded or over the network. All
// methods are safe for concurrent use.
//
// If a write returns no error, a majority of the members has stored it on disk. If it
// returns a context error or an error that wraps [ErrUnavailable], the outcome is
// unknown: the change may or may not have been made. After any other error, the
// change was not made.
//
// The caller must not modify a request, including its byte slices, until the call
// returns. It may modify the result.
type Store interface {
	KV
	Watcher
	Leaser
}

// KV reads and writes keys.
type KV interface {
	// Range returns the keys in the range r. It returns [ErrCompacted] if r.Revision has been
	// compacted, and [ErrFutureRevision] if it is higher than the current revision.
	Range(ctx context.Context, r Range) (RangeResult, error)
	// Txn evaluates the comparisons of t and executes one of its branches. If an
	// operation fails, no change is made. Otherwise all changes have the same revision.
	Txn(ctx context.Context, t Txn) (TxnResult, error)
	// Compact deletes the revisions before rev. Reads at earlier revisions then return
	// [ErrCompacted]; rev itself stays readable. Compact returns [ErrCompacted] if rev has already
	// been compacted, and [ErrFutureRevision] if it is higher than the current revision.
	Compact(ctx context.Context, rev Revision) (Header, error)
}

// Watcher returns the changes of keys.
type Watcher interface {
	// Watch yields the changes in the range of w in revision order. It yields each
	// revision completely and once. It ends when ctx ends, when the loop over it
	// ends, or after it has yielded an error.
	//
	// The first batch is empty. The watch yields all changes after the revision of this first
	// batch, which is the lower of w.Start-1 and the current revision. Later empty batches are
	// progress notifications. Their revision is never higher than the current revision, even if
	// w.Start is.
	Watch(ctx context.Context, w WatchRequest) iter.Seq2[WatchBatch, error]
}

// CallbackWatcher is an optional interface of a [Store], for servers with very many
// watches. A watch that waits for changes needs no goroutine and little memory.
type CallbackWatcher interface {
	// Feed is like [Watcher.Watch], but passes each batch to the method Take of a
	// handler. The watch starts at the first call of [CallbackWatch.Wake]. Feed
	// ignores w.ProgressRequests; use [CallbackWatch.AskProgress]. The caller must not
	// modify the byte slices in w until the watch has ended.
	Feed(ctx context.Context, w WatchRequest, to WatchHandler) CallbackWatch
}

// WatchHandler receives the batches of a [CallbackWatch].
type WatchHandler interface {
	// Take receives the next batch. If it returns false, the watch ends and Take is not called
	// again. If the watch ends for any other reason, including a canceled context, Take is called
	// once more with the error.
	//
	// The store calls Take from its own goroutines, one call at a time.
	Take(b WatchBatch, err error) (more bool)
}

// WatchHandlerFunc is a function that implements [WatchHandler].
type WatchHandlerFunc func(b WatchBatch, err error) (more bool)

func (f WatchHandlerFunc) Take(b WatchBatch, err error) (more bool) { return f(b, err) }

// CallbackWatch is a watch of a [CallbackWatcher]. Its methods are safe for concurrent
// use, do not block, and have no effect after the watch has ended.
type CallbackWatch interface {
	// Wake makes the watch check for new changes, and whether its context has ended. The first call
	// starts the watch. The store calls Wake after each change. You must call it yourself after the
	// context is canceled.
	Wake()
	// AskProgress requests a progress notification. The notification follows when the
	// handler has received all changes up to the current revision. AskProgress returns
	// false if an earlier request is pending; one notification then answers both.
	AskProgress() bool
}

// Leaser manages leases. When a lease expires, the store deletes the keys that are attached to it.
type Leaser interface {
	// Grant creates a lease. It returns [ErrLeaseExists] if g.ID is in use.
	Grant(ctx context.Context, g Grant) (LeaseResult, error)
	// KeepAlive resets the remaining time of a lease to its TTL. It returns
	// [ErrLeaseNotFound] if the lease has expired or does not exist.
	KeepAlive(ctx context.Context, id LeaseID) (LeaseResult, error)
	// Revoke deletes a lease and the keys that are attached to it, at one revision. It
	// returns [ErrLeaseNotFound] if the lease does not exist.
	Revoke(ctx context.Context, id LeaseID) (Header, error)
	// TimeToLive returns the remaining time of a lease, or [ErrLeaseNotFound]. Pass true to also
	// get the keys that are attached to it. The read is linearizable.
	TimeToLive(ctx context.Context, id LeaseID, keys bool) (LeaseResult, error)
	// Leases returns the leases that have not expired, sorted by ID. The read is linearizable.
	Leases(ctx context.Context) (LeasesResult, error)
}

// Grant is a request to create a lease.
type Grant struct {
	// ID is the ID of the new lease; 0 means that the store chooses it.
	ID LeaseID
	// TTL is the time after which the lease expires unless it is renewed: 1 ms to [MaxTTL].
	TTL time.Duration
}

// LeaseResult describes one lease.
type LeaseResult struct {
	Header
	ID LeaseID
	// TTL is the TTL with which the lease was granted.
	TTL time.Duration
	// Left is the remaining time of the lease when the store processed the request.
	Left time.Duration
	// Keys contains the keys attached to the lease, in key order, if they were requested.
	Keys [][]byte
	// Creator is the [Caller.User] that created the lease. Only [Leaser.TimeToLive] on an embedded
	// member returns it. It is empty for a lease that was created below feature level 3.
	Creator string
}

// LeasesResult is the result of [Leaser.Leases].
type LeasesResult struct {
	Header
	IDs []LeaseID
}

// WatchRequest selects the changes that a watch yields.
type WatchRequest struct {
	// Key and End select the keys, see [Range].
	Key, End []byte
	// Start is the first revision of the watch; 0 means the revision after the current one. Start
	// can be in the future. The watch ends with a [CompactedError] if Start has been compacted, or
	// if a compaction deletes changes that the watch has not yielded yet.
	Start Revision
	// PrevKV sets [Event.Prev] to the state of the key before each change.
	PrevKV bool
	// NoPut and NoDelete exclude events of that type.
	NoPut, NoDelete bool
	// RequireLeader ends the watch with [ErrNoLeader] if the member cannot receive changes for
	// several election timeouts, because it has no leader or cannot write its Raft log. A watch of
	// package client does not end: the client continues it on another member.
	RequireLeader bool
	// Progress makes the watch yield a progress notification after it has yielded nothing for this
	// long. 0 means never.
	Progress time.Duration
	// ProgressRequests is an optional channel. Each value requests a progress notification.
	// The watch yields the notification after all changes up to the current revision.
	ProgressRequests <-chan struct{}
	// Reserve limits the memory for events; nil means no limit. A network client ignores it.
	//
	// A member calls Reserve before it copies more than 16 KiB of events, and calls the returned
	// function after it has delivered them. Reserve receives the context of the watch, and may wait
	// for memory. An error ends the watch.
	Reserve func(ctx context.Context, bytes int64) (release func(), err error)
}

// WatchBatch contains the changes of one revision in the watched range. They are in the
// order of the operations of the transaction. If a single operation, the end of a lease
// or an expiry deletes several keys, these are in key order.
//
// A batch without events is a progress notification: the watch has yielded all changes
// up to and including Revision.
type WatchBatch struct {
	Revision Revision
	Events   []Event
	// More is true if a batch with later events follows immediately, because the watch is
	// behind. A store does not have to set More.
	More bool
}

// EventType is the type of a change.
type EventType uint8

// The types of events.
const (
	PutEvent EventType = iota
	DeleteEvent
)

// String returns PUT or DELETE, as etcdctl prints them.
func (t EventType) String() string {
	if t == DeleteEvent {
		return "DELETE"
	}
	return "PUT"
}

// Match is used by watches with a filter. It says whether the key of an event has started to match
// the filter, still matches, or no longer matches.
type Match uint8

const (
	// MatchInitial means that the key matched the filter of the watch when the watch started.
	MatchInitial Match = iota + 1
	// MatchEnter means that the key starts to match.
	MatchEnter
	// MatchChange means that the key matched before the event and still matches.
	MatchChange
	// MatchLeave means that the key was deleted or no longer matches the filter. If the previous
	// state of the key has been compacted, MatchLeave can also be reported for a key that did not
	// match before the event.
	MatchLeave
)

// String returns initial, enter, change or leave.
func (m Match) String() string {
	return [...]string{"", "initial", "enter", "change", "leave"}[min(m, MatchLeave)]
}

// Event is a change of a key.
type Event struct {
	Type EventType
	// Match says whether the key has started or stopped to match the filter of the watch, or still
	// matches. It is 0 for a watch without a filter.
	Match Match
	// KV is the key after the change. For a delete, only Key and ModRevision are set.
	KV KeyValue
	// Prev is the key before the change. It is nil if it was not requested, if the
	// key did not exist, or if the revision before the change has been compacted.
	Prev *KeyValue
}
