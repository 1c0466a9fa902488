package keymirror

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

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
	// firstPage is the maximum number of keys that the first request for a prefix returns. It is
	// high, so that most prefixes need only one request.
	firstPage = 5000
)

var errTooManySpans = kv.Errorf(kv.InvalidArgument,
	"more than %d single keys and prefixes are read; read their common prefix first", MaxSpans)

// Snapshot reads keys on demand, all at the revision of its first read. Callers must not modify the
// results.
//
// It omits the keys of locks and queues, so that callers do not mistake them for configuration.
type Snapshot struct {
	source pager.Reader
	// known contains the keys that need no read: those from the copies of a [Tracker], and those
	// that source has returned. Its revision is 0 while there are none.
	known    state
	started  time.Time
	cluster  kv.ClusterID
	revision kv.Revision
	first    []byte
	last     span // of the last read
	spans    map[span][]kv.KeyValue
	denied   map[span]error
	prefixes []string // the keys of the spans that are prefixes
	failed   bool     // a read has returned another error than a denial
}

// NewSnapshot returns a snapshot for reading keys once, without watching them for changes.
func NewSnapshot(s pager.Reader) *Snapshot {
	now := time.Now()
	known := state{listed: now, keys: map[span][]kv.KeyValue{}}
	return &Snapshot{source: s, known: known, started: now, spans: map[span][]kv.KeyValue{}, denied: map[span]error{}}
}

// Confirmed returns a time at which the cluster had no later revision than the snapshot. It can be
// long ago if a watch has provided the keys, because a watch can lag.
func (s *Snapshot) Confirmed() time.Time { return s.known.listed }

// ClusterID returns the ID of the cluster from which the keys were read. It is 0 before the first
// read, and for an embedded member.
func (s *Snapshot) ClusterID() kv.ClusterID { return s.cluster }

// Revision returns the store revision that this copy of the keys reflects. It is 0 until the keys
// have been read for the first time.
func (s *Snapshot) Revision() kv.Revision { return s.revision }

// Failed reports whether a read has failed for a reason other than a missing permission.
func (s *Snapshot) Failed() bool { return s.failed }

// isRefusal reports whether the error of the reader of s is a denial or a lasting failure of the
// store. A denial does not count if the reader has continued with a permitted key: the creation of
// that key can clear the error.
func (s *Snapshot) isRefusal(err error) bool {
	if s.failed {
		return !retry.Temporary(err)
	}
	return kv.CodeOf(err) == kv.PermissionDenied && s.denied[s.last] != nil
}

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
	s.last = sp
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
	if _, known := s.known.keys[sp]; !known {
		if err := s.fetch(ctx, sp); err != nil {
			return nil, err
		}
	}
	s.revision, s.cluster = s.known.revision, s.known.origin.Cluster()
	keys = slices.DeleteFunc(slices.Clone(s.known.keys[sp]), func(k kv.KeyValue) bool { return isLockOrQueue(keyclass.Of(&k)) })
	s.add(sp, keys)
	return keys, nil
}

func isLockOrQueue(c kv.KeyClass) bool { return c == kv.ClassLock || c == kv.ClassQueue }

// fetch reads the keys of a span from the store into s.known.
func (s *Snapshot) fetch(ctx context.Context, sp span) error {
	var keys []kv.KeyValue
	r := sp.keys()
	r.Revision, r.Limit = s.known.revision, firstPage
	for page, err := range pager.Pages(s.known.origin.Bind(ctx), s.source, r) {
		if err != nil {
			if kv.CodeOf(err) == kv.PermissionDenied {
				s.denied[sp] = err
			} else {
				s.failed = true
			}
			return err
		}
		s.known.revision = page.Revision
		keys = append(keys, page.KVs...)
	}
	s.known.keys[sp] = keys
	return nil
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
