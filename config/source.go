package config

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/concord-kv/concord/internal/keys/keymirror"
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

// watchStore detects outages of the store with periodic reads, and records them in b.outage. A
// watch cannot detect them: a network client silently waits for another member instead of returning
// an error.
func (b *Binding[T]) watchStore(ctx context.Context) {
	for retry.Sleep(ctx, retry.Jitter(probeInterval)) {
		timeout := b.awaitMissingReport(ctx)
		b.mu.Lock()
		seen, outage := b.seen, b.outage
		b.mu.Unlock()
		limited, cancel := context.WithTimeout(ctx, timeout)
		if outage == nil {
			outage = b.source.probe(limited)
		} else if b.source.isCurrent(limited, seen) {
			// The outage is over, because the local copy of the keys is up to date again. A
			// successful read would not be enough: the watch that updates the copy may still be
			// disconnected.
			outage = nil
		}
		cancel()
		b.mu.Lock()
		if b.seen == seen { // discard the result if the watch has delivered a newer view meanwhile
			b.outage = outage
		}
		b.mu.Unlock()
	}
}

// isCurrent reads the keys from the store, and reports whether they are still the same as in v.
func (s source) isCurrent(ctx context.Context, v *View) bool {
	current, err := s.read(ctx, keymirror.NewSnapshot(s.store))
	return err == nil && sameKeys(v, current)
}

// probe returns an error if a linearizable read fails.
func (s source) probe(ctx context.Context) error {
	key := keymirror.Prefix(s.prefix, kv.Strong).Watch.Key
	_, err := s.store.Range(ctx, kv.Range{Key: key, CountOnly: true})
	if err == nil || errors.Is(err, kv.ErrRateLimited) { // a rate limit is no outage, because the watch continues
		return nil
	}
	return fmt.Errorf("config: the value can be outdated: %w", err)
}
