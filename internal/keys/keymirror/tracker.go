package keymirror

import (
	"context"
	"errors"
	"iter"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

// Tracker reads a configuration that depends on several ranges of keys, and detects its changes.
// The watches of different ranges can be at different revisions. A Tracker therefore uses watches
// only to detect a change, and then reads all keys again at one revision. Its methods are not safe
// for concurrent use.
type Tracker struct {
	// Review is an optional hook that can inspect the result of each [Tracker.Read] and replace its
	// error. It is also called, with a nil snapshot, when an error ends a watch. Set it before the
	// first read. It must be safe for concurrent use.
	Review func(*Snapshot, error) error

	source  Source
	changed chan struct{}

	followers map[span]context.CancelFunc
	running   sync.WaitGroup
	again     *time.Timer // repeats a failed read; can be nil
}

// span is one key, or all keys that start with it.
type span struct {
	key    string
	prefix bool
}

func (s span) keys() kv.Range {
	if s.prefix {
		return pager.Prefix(s.key)
	}
	return kv.Range{Key: []byte(s.key)}
}

const (
	// MaxSpans limits how many single keys and whole prefixes a [Snapshot] can track, because each
	// needs its own watch.
	MaxSpans = 1000
	// failurePause is the time between two attempts after an error that an operator must correct,
	// such as a missing permission.
	failurePause = time.Second
	// firstPage is the maximum number of keys that the first request for a prefix returns. It is
	// high, so that most prefixes need only one request.
	firstPage = 5000
)

var errTooManySpans = kv.Errorf(kv.InvalidArgument,
	"more than %d single keys and prefixes are read; read their common prefix first", MaxSpans)

// NewTracker returns a [Tracker] that reads keys from s and detects their changes. The caller must
// close it.
func NewTracker(s Source) *Tracker {
	return &Tracker{source: s, changed: make(chan struct{}, 1), followers: map[span]context.CancelFunc{}}
}

// Changed returns a channel that signals when to call [Tracker.Read] again, because the data may
// have changed since the last Read.
func (t *Tracker) Changed() <-chan struct{} { return t.changed }

// SetChanged signals the channel of [Tracker.Changed], unless a signal is already pending. It is
// safe for concurrent use.
func (t *Tracker) SetChanged() {
	select {
	case t.changed <- struct{}{}:
	default:
	}
}

// Read runs the callback with a snapshot of the latest revision. It then watches the keys that the
// callback has read, even if the callback has rejected their values.
func (t *Tracker) Read(ctx context.Context, read func(*Snapshot) error) error {
	select {
	case <-t.changed:
	default:
	}
	s := NewSnapshot(t.source)
	err := t.review(s, read(s))
	s.failed = s.failed || errors.Is(err, retry.ErrOtherCluster)
	if err != nil && (s.failed || len(s.denied) > 0) {
		// The store has failed or denied a read. Instead of starting watches, tell the caller to
		// try again after a pause.
		t.cancelRepeat()
		t.again = time.AfterFunc(failurePause, t.SetChanged)
		return err
	}
	for sp, stop := range t.followers { // the order has no effect
		if _, used := s.spans[sp]; !used {
			stop()
			delete(t.followers, sp)
		}
	}
	for sp := range s.spans { // the order has no effect
		if t.followers[sp] == nil {
			following, stop := context.WithCancel(context.WithoutCancel(ctx))
			t.followers[sp] = stop
			t.running.Go(func() { t.follow(following, sp) })
		}
	}
	return err
}

// follow watches a key range until ctx ends, and calls t.SetChanged after each change.
func (t *Tracker) follow(ctx context.Context, sp span) {
	r, keys := Prefix(sp.key, kv.Strong), sp.keys()
	r.Watch.Key, r.Watch.End = keys.Key, keys.End
	r.Watch.PrevKV = sp.prefix // concernsReader needs the previous lease to recognize a deleted lock
	// Run also signals a change when it starts. This covers changes between Tracker.Read and the
	// start of the watch.
	for t.review(nil, Run(ctx, t.source, r, notifier(t.SetChanged))) != nil {
		t.SetChanged() // the next read reports the error
		retry.Sleep(ctx, failurePause)
	}
}

func (t *Tracker) review(s *Snapshot, err error) error {
	if t.Review == nil {
		return err
	}
	return t.Review(s, err)
}

func (t *Tracker) cancelRepeat() {
	if t.again != nil {
		t.again.Stop()
	}
}

// Close ends all watches.
func (t *Tracker) Close() {
	t.cancelRepeat()
	for _, stop := range t.followers { // the order has no effect
		stop()
	}
	t.running.Wait()
}

// notifier is a function that is called after each change of the watched keys. It implements the
// [Copy] interface, but keeps no copy of the keys.
type notifier func()

func (notifier) Keys() iter.Seq[string]                   { return func(func(string) bool) {} }
func (notifier) Compare(*kv.KeyValue) (exists, same bool) { return false, false }

func (n notifier) Apply(_ context.Context, b kv.WatchBatch, listing bool) error {
	if !listing && slices.ContainsFunc(b.Events, concernsReader) {
		n()
	}
	return nil
}

// concernsReader reports whether ev matters to an application that reads its configuration from the
// watched keys. Events of locks and queues do not: they would only make all applications reload an
// unchanged configuration.
func concernsReader(ev kv.Event) bool {
	after := &ev.KV
	if ev.Type == kv.DeleteEvent && ev.Prev != nil {
		after = nil
	}
	return !isLockOrQueue(keyclass.OfChange(ev.Prev, after))
}

func isLockOrQueue(c kv.KeyClass) bool { return c == kv.ClassLock || c == kv.ClassQueue }

func (n notifier) Listed(kv.Revision) error {
	n()
	return nil
}

// Snapshot reads keys on demand, all at the revision of its first read. Callers must not modify the
// results.
//
// It omits the keys of locks and queues, so that callers do not mistake them for configuration.
type Snapshot struct {
	source   pager.Reader
	origin   pager.Origin
	started  time.Time
	cluster  kv.ClusterID
	revision kv.Revision
	first    []byte
	spans    map[span][]kv.KeyValue
	denied   map[span]error
	prefixes []string // the keys of the spans that are prefixes
	failed   bool     // a read has returned another error than a denial
}

// NewSnapshot returns a snapshot for reading keys once, without watching them for changes.
func NewSnapshot(s pager.Reader) *Snapshot {
	return &Snapshot{source: s, started: time.Now(), spans: map[span][]kv.KeyValue{}, denied: map[span]error{}}
}

// ClusterID returns the ID of the cluster from which the keys were read. It is 0 before the first
// read, and for an embedded member.
func (s *Snapshot) ClusterID() kv.ClusterID { return s.cluster }

// Revision returns the store revision that this copy of the keys reflects. It is 0 until the keys
// have been read for the first time.
func (s *Snapshot) Revision() kv.Revision { return s.revision }

// Failed reports whether a read has failed for a reason other than a missing permission.
func (s *Snapshot) Failed() bool { return s.failed }

// FirstKey returns the first key or prefix that s has read successfully. Use it if you need a key
// that this client is known to have read permission for.
func (s *Snapshot) FirstKey() []byte { return s.first }

// Key reads a single key. The result has one element, or none if the key does not exist.
func (s *Snapshot) Key(ctx context.Context, key string) ([]kv.KeyValue, error) {
	return s.read(ctx, span{key: key})
}

// Prefix returns the keys that start with prefix, in ascending order.
func (s *Snapshot) Prefix(ctx context.Context, prefix string) ([]kv.KeyValue, error) {
	return s.read(ctx, span{key: prefix, prefix: true})
}

func (s *Snapshot) read(ctx context.Context, sp span) ([]kv.KeyValue, error) {
	keys, known := s.spans[sp]
	if err := s.denied[sp]; known || err != nil {
		return keys, err
	}
	for _, prefix := range s.prefixes {
		if strings.HasPrefix(sp.key, prefix) {
			return sp.within(s.spans[span{prefix, true}]), nil
		}
	}
	if len(s.spans) == MaxSpans {
		return nil, errTooManySpans
	}
	r := sp.keys()
	r.Revision, r.Limit = s.revision, firstPage
	for page, err := range pager.Pages(s.origin.Bind(ctx), s.source, r) {
		if err != nil {
			if kv.CodeOf(err) == kv.PermissionDenied {
				s.denied[sp] = err
			} else {
				s.failed = true
			}
			return nil, err
		}
		s.revision, keys = page.Revision, append(keys, page.KVs...)
	}
	keys = slices.DeleteFunc(keys, func(k kv.KeyValue) bool { return isLockOrQueue(keyclass.Of(&k)) })
	s.cluster = s.origin.Cluster()
	s.add(sp, keys)
	return keys, nil
}

func (s *Snapshot) add(sp span, keys []kv.KeyValue) {
	s.spans[sp] = keys
	if s.first == nil {
		s.first = sp.keys().Key
	}
	if sp.prefix {
		s.prefixes = append(s.prefixes, sp.key)
	}
}

// within returns those of the given keys that lie in the span. The keys must be sorted.
func (s span) within(keys []kv.KeyValue) []kv.KeyValue {
	first, _ := slices.BinarySearchFunc(keys, s.key, func(k kv.KeyValue, key string) int { return strings.Compare(string(k.Key), key) })
	end := first
	for end < len(keys) && (string(keys[end].Key) == s.key || s.prefix && strings.HasPrefix(string(keys[end].Key), s.key)) {
		end++
	}
	return keys[first:end]
}
