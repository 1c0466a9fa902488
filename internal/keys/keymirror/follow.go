// Package keymirror keeps a copy of a range of keys up to date. It lists the keys, watches them,
// and resumes the watch after a failure. If the history that it needs is gone, because of a
// compaction or because the cluster was replaced, it lists the keys again and reports the
// difference.
package keymirror

import (
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/keys/digest"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// Source is the part of [kv.Store] that [Run] needs to list and watch keys.
type Source interface {
	pager.Reader
	kv.Watcher
}

// Copy is the caller's local copy of the keys, which [Run] keeps up to date. It does not have to
// store their values.
type Copy interface {
	// Keys yields the keys of the copy, in any order.
	Keys() iter.Seq[string]
	// Compare looks up k.Key in the local copy. It reports whether the key exists there, and
	// whether it is the same as k. Comparing revisions is not enough, because another cluster can
	// use the same revisions for other values.
	Compare(k *kv.KeyValue) (exists, same bool)
	// Digest returns the hash of a key of the copy, with the [digest.Scope] of the source's watch.
	Digest(key string) digest.Sum
	// Apply applies events to the local copy. An error ends [Run], unless it is temporary or
	// reports an unavailable revision.
	//
	// If listing is false, the events come from a watch. If it is true, Run is listing all keys in
	// the store, and the events are their differences from the copy, with b.More and
	// [kv.Event.Match] set. An interrupted listing starts over.
	Apply(ctx context.Context, b kv.WatchBatch, listing bool) error
	// Listed is called each time [Run] has finished reading all keys. The local copy then equals
	// the store at the revision rev.
	Listed(rev kv.Revision) error
}

// ErrStop is the error that a method of a [Copy] returns to make [Run] return nil.
var ErrStop = errors.New("the caller has stopped following the keys")

// Request selects the keys to follow.
type Request struct {
	// Watch is the request for each watch. [Run] sets its field Start. The request must select both
	// puts and deletes.
	Watch kv.WatchRequest
	// Level is the read level of listings.
	Level kv.ReadLevel
	// FailFast makes [Run] return a temporary error instead of retrying, as long as it has not yet
	// listed all keys once.
	FailFast bool
	// Retrying receives each temporary error after which [Run] retries. It can be nil.
	Retrying func(error)
	// Progress receives the revisions of the copy, and replaces Watch.ProgressRequests. It can be
	// nil.
	Progress *Progress
}

// Run updates c until an error occurs that is not temporary. It returns nil when ctx ends, and
// after [ErrStop].
func Run(ctx context.Context, s Source, r Request, c Copy) error {
	return newFollower(s, r, c).run(ctx)
}

func newFollower(s Source, r Request, c Copy) *follower {
	if r.Progress != nil {
		r.Watch.ProgressRequests = r.Progress.requests
	}
	return &follower{Request: r, source: s, copy: c, pause: retry.Backoff{Store: s}}
}

// run is like [Run]. It starts with a listing unless the copy is complete. After an error, the next
// call starts with a listing.
func (f *follower) run(ctx context.Context) error {
	for list := !f.complete; ; {
		err := f.step(ctx, list)
		switch {
		case ctx.Err() != nil || errors.Is(err, ErrStop):
			return nil
		case errors.Is(err, ErrReplaced): // with a pause, because endpoints of two clusters can repeat it at once
		case errors.Is(err, kv.ErrCompacted):
			list = true
			continue
		case errors.Is(err, kv.ErrFutureRevision): // a later page came from a member that lags, or from another cluster
		case !retry.Temporary(err) || f.FailFast && f.revision == 0:
			f.complete = false
			return err
		case f.Retrying != nil:
			f.Retrying(err)
		}
		// List all keys again after any error other than Unavailable, or if the local copy is
		// incomplete. Repeated listing keeps the copy up to date even if the server rejects every
		// watch because of a limit.
		list = !f.complete || kv.CodeOf(err) != kv.Unavailable
		if !f.pause.Wait(ctx) {
			return nil
		}
	}
}

type follower struct {
	Request
	source Source
	copy   Copy
	pause  retry.Backoff

	revision kv.Revision // of the copy when it was last complete; 0 before the first listing
	complete bool        // false from the start of a listing until its successful end
	// origin is the cluster of the last listing, which began at the time listed.
	origin pager.Origin
	listed time.Time
}

// step optionally reads all keys, and then watches them. It returns the error that ended this
// attempt, never nil.
func (f *follower) step(ctx context.Context, list bool) error {
	if list {
		if err := f.list(ctx); err != nil {
			return err
		}
	}
	return f.watch(ctx)
}

// errLagging means that a member has listed the keys at an older revision than the local copy has.
var errLagging = &kv.Error{Code: kv.Unavailable, Message: "the member that has responded lags behind the cluster"}

// After a full read of the store, keys that no longer exist must be deleted from the local copy.
// deletesPerBatch is the maximum number of these deletions in one batch of events.
const deletesPerBatch = 1000

// list reads all watched keys at one revision, and updates the local copy to match them.
func (f *follower) list(ctx context.Context) error {
	f.complete = false
	f.origin, f.listed = pager.Origin{}, time.Now()
	missing := map[string]bool{}
	for key := range f.copy.Keys() {
		missing[key] = true
	}
	var rev kv.Revision
	for page, err := range pager.Pages(f.origin.Bind(ctx), f.source, kv.Range{Key: f.Watch.Key, End: f.Watch.End, Level: f.Level}) {
		if err == nil && rev == 0 {
			err = f.checkListing(ctx, page.Revision)
		}
		if err != nil {
			return err
		}
		rev = page.Revision
		b := kv.WatchBatch{Revision: rev, More: true}
		for i := range page.KVs {
			k := &page.KVs[i]
			delete(missing, string(k.Key))
			if match := f.difference(k); match != 0 {
				b.Events = append(b.Events, kv.Event{Match: match, KV: *k})
			}
		}
		if err := f.copy.Apply(ctx, b, true); err != nil {
			return err
		}
	}
	for keys := range slices.Chunk(slices.Sorted(maps.Keys(missing)), deletesPerBatch) {
		b := kv.WatchBatch{Revision: rev, More: true}
		for _, key := range keys {
			b.Events = append(b.Events, kv.Event{Type: kv.DeleteEvent, Match: kv.MatchLeave, KV: kv.KeyValue{Key: []byte(key), ModRevision: rev}})
		}
		if err := f.copy.Apply(ctx, b, true); err != nil {
			return err
		}
	}
	f.revision, f.complete = rev, true
	if err := f.copy.Listed(rev); err != nil {
		return err
	}
	f.Progress.report(rev)
	return nil
}

// checkListing returns errLagging if the keys were read from a member that is behind the local
// copy. Accepting them would replace newer data with older data.
func (f *follower) checkListing(ctx context.Context, rev kv.Revision) error {
	if rev >= f.revision || f.Level != kv.Eventual {
		return nil
	}
	// The keys were read at a lower revision than the local copy has. Check whether the member
	// merely lags behind, or the cluster was restored or recreated.
	switch err := CheckRevision(ctx, f.source, f.Watch.Key, f.revision); {
	case err == nil:
		return errLagging
	case !errors.Is(err, ErrReplaced):
		return err
	}
	return nil
}

// difference compares k, a key read from the store, with the local copy. The result says whether k
// is new or changed. It is 0 if the copy of k is up to date.
func (f *follower) difference(k *kv.KeyValue) kv.Match {
	switch exists, same := f.copy.Compare(k); {
	case same:
		return 0
	case exists:
		return kv.MatchChange
	case f.revision != 0:
		return kv.MatchEnter
	}
	return kv.MatchInitial
}

// watch keeps the local copy of the keys up to date, by applying all changes after f.revision.
func (f *follower) watch(ctx context.Context) error {
	w := f.Watch
	w.Start, w.NoPut, w.NoDelete = f.revision+1, false, false
	first := true
	// With the origin, a client ends a watch that starts in another cluster than the listing.
	watching := retry.OnResume(f.origin.Bind(ctx), f.checkHistory)
	for b, err := range f.source.Watch(retry.OnStream(watching, f.Progress.observeStream), w) {
		if err == nil && first && b.Revision < f.revision {
			err = CheckRevision(ctx, f.source, w.Key, f.revision)
		}
		if err == nil {
			err = f.copy.Apply(ctx, b, false)
		}
		if err != nil {
			return err
		}
		first, f.revision = false, max(f.revision, b.Revision)
		f.Progress.report(f.revision)
		f.pause.Reset()
	}
	return kv.ErrUnavailable // the watch has ended without an error
}
