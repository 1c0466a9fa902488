package config

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

// source describes the keys from which a [Binding] reads its value.
type source struct {
	// ctx is stored because it can carry the caller's identity.
	ctx    context.Context
	store  kv.Store
	prefix string
	single bool
}

// request returns the request to follow the keys. A single key has the name "" in each [View].
func (s source) request(p *keymirror.Progress) keymirror.Request {
	r := keymirror.Prefix(s.prefix, kv.Strong)
	r.Progress = p
	if s.single {
		r.Watch.Key, r.Watch.End = []byte(s.prefix), nil
	}
	return r
}

// settings returns a copy of a [View] with only the configuration keys. It omits, for example, the
// keys of locks and queues.
func (s source) settings(all *View) *View {
	view := &View{Revision: all.Revision, Keys: maps.Clone(all.Keys)}
	maps.DeleteFunc(view.Keys, func(_ string, k kv.KeyValue) bool { return !keyclass.IsSetting(s.prefix, &k) })
	return view
}

// read returns the settings in a snapshot.
func (s source) read(ctx context.Context, snapshot *keymirror.Snapshot) (*View, error) {
	read := snapshot.Prefix
	if s.single {
		read = snapshot.Key
	}
	keys, err := read(ctx, s.prefix)
	view := &View{Revision: snapshot.Revision(), Keys: map[string]kv.KeyValue{}}
	for _, k := range keys {
		view.Keys[string(k.Key[len(s.prefix):])] = k
	}
	return s.settings(view), err
}

func sameKeys(a, b *View) bool {
	return a != nil && maps.EqualFunc(a.Keys, b.Keys, func(x, y kv.KeyValue) bool {
		return x.ModRevision == y.ModRevision && bytes.Equal(x.Value, y.Value)
	})
}

// probeInterval is how often a test read checks that the store responds. It is also the timeout of
// each test read.
const probeInterval = 5 * time.Second

var errNoWatch = &kv.Error{Code: kv.Unavailable, Message: "config: the value can be outdated: its watch is interrupted"}

// watchStore detects outages, and records them in b.outage. The store must answer a periodic read,
// and the watch must have a stream. Neither proves the other: a stream can be silent, and a watch
// can wait for its turn while reads succeed. A report proves nothing, because it uses another
// connection.
func (b *Binding[T]) watchStore(ctx context.Context) {
	outages := retry.FailureLog{
		Failing: "the store is unavailable, so the settings can be outdated", Recovered: "the store is available again",
		Attrs: []any{"prefix", b.source.prefix},
	}
	for retry.Sleep(ctx, retry.Jitter(probeInterval)) {
		b.mu.Lock()
		seen, outage := b.seen, b.outage
		b.mu.Unlock()
		limited, cancel := context.WithTimeout(ctx, probeInterval)
		latest, err := b.source.probe(limited)
		switch {
		case err != nil && !errors.Is(err, kv.ErrRateLimited):
			outage = fmt.Errorf("config: the value can be outdated: %w", err)
		case b.progress.Interruption() >= probeInterval:
			outage = errNoWatch
		case outage == errNoWatch && b.progress.Interruption() == 0:
			outage = nil
		case err != nil: // no outage, because the watch continues
		case outage != nil && b.isCurrent(limited, seen, latest):
			// A successful read would not be enough: the watch that updates the copy of the keys
			// may still be disconnected.
			outage = nil
		}
		cancel()
		if ctx.Err() != nil {
			return
		}
		if outage == nil {
			outages.Record(nil)
		} else if retry.Temporary(outage) { // the follower logs the other errors
			outages.Record(outage)
		}
		b.mu.Lock()
		if b.seen == seen { // discard the result if the watch has delivered a newer view meanwhile
			b.outage = outage
		}
		b.mu.Unlock()
	}
}

// isCurrent reports whether the keys of v are those of the latest revision. It reads the keys only
// if their watch does not confirm this revision.
func (b *Binding[T]) isCurrent(ctx context.Context, v *View, latest kv.Revision) bool {
	waiting, cancel := context.WithTimeout(ctx, probeInterval/2)
	defer cancel()
	if b.progress.Await(waiting, latest) {
		return true
	}
	current, err := b.source.read(ctx, keymirror.NewSnapshot(b.source.store))
	return err == nil && sameKeys(v, current)
}

// probe returns the latest revision, from a linearizable read.
func (s source) probe(ctx context.Context) (kv.Revision, error) {
	res, err := s.store.Range(ctx, kv.Range{Key: pager.Prefix(s.prefix).Key, CountOnly: true})
	return res.Revision, err
}
