package keymirror

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// Tracker reads a configuration that depends on several ranges of keys, and detects its changes. It
// keeps a copy of each range, so that it reads a range from the store only once. With etcd, each
// Read reads the keys again. Its methods are not safe for concurrent use.
type Tracker struct {
	// Review is an optional hook that can inspect the result of each [Tracker.Read] and replace its
	// error. It is also called, with a nil snapshot, when an error ends a watch. Set it before the
	// first read. It must be safe for concurrent use.
	Review func(*Snapshot, error) error

	source  Source
	changed chan struct{}
	single  *Progress // nil unless the Tracker comes from NewSingleTracker

	copies   copies
	running  sync.WaitGroup
	revision kv.Revision   // of the last snapshot
	again    *time.Timer   // repeats a failed read; can be nil
	pause    retry.Backoff // until again fires
}

// NewTracker returns a [Tracker] that reads keys from s and detects their changes. Its snapshots
// are linearizable. The caller must close it.
func NewTracker(s Source) *Tracker {
	return &Tracker{source: s, changed: make(chan struct{}, 1), copies: copies{spans: map[span]*spanCopy{}}, pause: retry.ForOperator(nil)}
}

// NewSingleTracker is like [NewTracker], for a caller that always reads the same key or prefix, and
// no other. A snapshot contains the changes that the watch has delivered, so it costs no request,
// but can lag. p reports the revision of that watch.
func NewSingleTracker(s Source, p *Progress) *Tracker {
	t := NewTracker(s)
	t.single = p
	return t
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

// Read runs the callback with a new snapshot. It then watches the keys that the callback has read,
// even if the callback has rejected their values.
func (t *Tracker) Read(ctx context.Context, read func(*Snapshot) error) error {
	select {
	case <-t.changed:
	default:
	}
	s := t.snapshot(ctx)
	err := t.review(s, read(s))
	s.failed = s.failed || errors.Is(err, retry.ErrOtherCluster)
	if err != nil && (s.failed || len(s.denied) > 0) {
		// The store has failed or denied a read. Instead of starting watches, tell the caller to
		// try again after a pause.
		t.repeatLater(s.isRefusal(err))
		return err
	}
	t.pause.Reset()
	t.revision = s.revision
	for sp, c := range t.copies.spans { // the order has no effect
		if _, used := s.spans[sp]; !used {
			c.stop()
			t.copies.remove(c)
		}
	}
	for sp := range s.spans { // the order has no effect
		if t.copies.spans[sp] == nil {
			t.startCopy(ctx, sp, &s.known)
			// A caller that has started with cached values, or has not yet reported a rejection,
			// decides again. The copies make this cheap.
			t.SetChanged()
		}
	}
	return err
}

// snapshot returns a snapshot that contains the keys of the copies. If the copies cannot be used,
// it reads all keys from the store.
func (t *Tracker) snapshot(ctx context.Context) *Snapshot {
	s := NewSnapshot(t.source)
	known, err := t.readCopies(ctx)
	switch {
	case retry.Temporary(err): // a read of all keys would only wait for the same error, or add load
		s.source = pager.ReaderFunc(func(context.Context, kv.Range) (kv.RangeResult, error) { return kv.RangeResult{}, err })
	case known != nil:
		s.known = *known
	}
	return s
}

// readCopies returns the keys of all copies at one revision, or nil.
func (t *Tracker) readCopies(ctx context.Context) (*state, error) {
	some := t.anyCopy()
	switch {
	case some == nil:
		return nil, nil
	case some.isFromEtcd():
		// etcd checks the permissions of a watch only at its creation, so only a read notices a
		// revocation.
		return nil, nil
	case t.single != nil:
		return t.copies.received(some, t.revision), nil
	}
	// Ask for the latest revision. Otherwise a process whose member lags could replace a file that
	// another process has written with newer values.
	var origin pager.Origin
	asked := time.Now()
	latest, err := t.source.Range(origin.Bind(ctx), kv.Range{Key: some.span.keys().Key, CountOnly: true})
	if err != nil {
		return nil, err
	}
	known := t.copies.align(ctx, origin, latest.Revision)
	if known != nil {
		known.listed = asked
	}
	return known, nil
}

func (t *Tracker) anyCopy() *spanCopy {
	for _, c := range t.copies.spans { // the order has no effect
		return c
	}
	return nil
}

// startCopy begins to follow a span, whose keys are in from.
func (t *Tracker) startCopy(ctx context.Context, sp span, from *state) {
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	c := &spanCopy{
		all: &t.copies, span: sp, progress: t.single, changed: t.SetChanged, stop: stop,
		keys: map[string]kv.KeyValue{}, complete: true, revision: from.revision, origin: from.origin, listed: from.listed,
	}
	for _, k := range from.keys[sp] {
		c.keys[string(k.Key)] = k
	}
	if c.progress == nil {
		c.progress = NewProgress()
	}
	r, keys := Prefix(sp.key, kv.Strong), sp.keys()
	r.Watch.Key, r.Watch.End, r.Progress = keys.Key, keys.End, c.progress
	c.follower = newFollower(t.source, r, c)
	c.follower.complete, c.follower.revision, c.follower.origin = true, from.revision, from.origin
	t.copies.add(c)
	t.running.Go(func() { t.follow(ctx, c) })
}

// follow keeps a copy up to date until ctx or the store ends.
func (t *Tracker) follow(ctx context.Context, c *spanCopy) {
	pause := retry.ForOperator(t.source)
	for {
		began := time.Now()
		err := c.follower.run(ctx)
		if err == nil {
			return
		}
		// The copy comes first, so that no snapshot has its keys after Review has seen a denial.
		c.setIncomplete()
		_ = t.review(nil, err)                   // the next read reports the error
		ended := retry.StoreEnded(t.source, nil) // if only the error says so, the caller of Read decides
		t.SetChanged()
		if time.Since(began) > retry.MaxOperatorPause {
			pause.Reset()
		}
		if ended || !pause.Wait(ctx) {
			return
		}
	}
}

func (t *Tracker) review(s *Snapshot, err error) error {
	if t.Review == nil {
		return err
	}
	return t.Review(s, err)
}

// repeatLater signals a change after a pause. The pause grows only if the store has refused a read.
// The end of an outage or the creation of a missing key must be noticed soon, and the client
// already slows down the attempts during an outage.
func (t *Tracker) repeatLater(refused bool) {
	if !refused {
		t.pause.Reset()
	}
	t.cancelRepeat()
	t.again = time.AfterFunc(t.pause.Next(), t.SetChanged)
}

func (t *Tracker) cancelRepeat() {
	if t.again != nil {
		t.again.Stop()
	}
}

// Close ends all watches.
func (t *Tracker) Close() {
	t.cancelRepeat()
	for _, c := range t.copies.spans { // the order has no effect
		c.stop()
	}
	t.running.Wait()
}
