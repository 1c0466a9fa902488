package config

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/concord-kv/concord/internal/config/lastgood"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/kv"
)

// Cache configures a file in which a [Binding] saves its last valid configuration. Only the field
// File is required.
type Cache struct {
	// File is the path of the cache file, whose directory must exist. The file gets the mode 0600,
	// and is not encrypted.
	File string
	// Wait is how long a new [Binding] waits for the store before it falls back to the cache file;
	// 0 means 5s.
	Wait time.Duration
	// Logger receives a warning when a [Binding] falls back to the cache file, erases it, or fails
	// to read or write it. The default is [slog.Default].
	Logger *slog.Logger
}

// CachedError is the result of [Binding.Err] while the value is from the file of a [Cache].
type CachedError struct {
	// Saved is the time at which the value was read from the store.
	Saved time.Time
	// Err is the reason why the configuration comes from the cache file instead of the store.
	Err error
}

func (e *CachedError) Error() string {
	return fmt.Sprintf("the configuration is from the cache of %s: %v", e.Saved.Format(time.RFC3339), e.Err)
}

// Unwrap returns the reason.
func (e *CachedError) Unwrap() error { return e.Err }

// BindCached is like [Bind], but saves the keys of each valid value in a file. If the store is
// unavailable at the start, or its values are invalid or gone, the binding uses the saved keys
// until the store provides valid ones. The deletion or expiry of the last single key restores its
// default, also in the file.
//
// A file that is damaged, or is for another cluster or prefix, is not used. If the cluster from
// which the keys were saved rejects the credential that read them, the saved keys are erased. They
// are saved again when the access returns. BindCached returns an error if the path contains a file
// that is not a cache.
//
// During an outage, the endpoints of a client or the cluster ID of an embedded member identify the
// cluster. A type that wraps a client must therefore pass on the methods Endpoints,
// RespondingCluster and CredentialID.
func BindCached[T any](ctx context.Context, s kv.Store, prefix string, defaults T, c Cache) (*Binding[T], error) {
	f := &cachedFollower[T]{guard: guard[T]{source: source{ctx, s, prefix, false}, decode: fieldDecoder(prefix, defaults)}}
	return f.bind(ctx, s, c, fmt.Sprintf("the prefix %q", prefix))
}

// BindJSONCached is like [BindJSON], but also caches the configuration in a local file for use
// during an outage; see [BindCached].
func BindJSONCached[T any](ctx context.Context, s kv.Store, key string, defaults T, c Cache) (*Binding[T], error) {
	f := &cachedFollower[T]{guard: guard[T]{source: source{ctx, s, key, true}, decode: jsonDecoder(key, defaults)}}
	return f.bind(ctx, s, c, fmt.Sprintf("the key %q", key))
}

// cachedFollower keeps a decoded configuration of type T and its cache file up to date.
type cachedFollower[T any] struct {
	guard[T]
	cache *lastgood.Cache

	last  *View     // the last keys that were read from the store; nil before its first response
	saved time.Time // zero unless the value of the binding is from the cache
}

func (f *cachedFollower[T]) bind(ctx context.Context, s kv.Store, c Cache, subject string) (_ *Binding[T], err error) {
	if c.File == "" || c.Wait < 0 {
		return nil, kv.Errorf(kv.InvalidArgument, "invalid cache: File is required, and Wait must not be negative")
	}
	c.File = posix.AbsPath(c.File) // the program can change its working directory later
	o := lastgood.Options{Path: c.File, Subject: subject, Wait: cmp.Or(c.Wait, lastgood.DefaultWait), Report: func(message string) {
		cmp.Or(c.Logger, slog.Default()).Warn("configuration cache", "event", message)
	}}
	member, _ := s.(kv.Cluster)
	if identity := kv.CapabilitiesOf(s, member).Identity; identity != nil {
		o.Cluster, _, _ = identity()
	}
	if f.cache, err = lastgood.Open(s, o); err != nil {
		return nil, err
	}
	return start(ctx, f.source, func(ctx context.Context, b *Binding[T]) error {
		defer f.cache.Close()
		keys := keymirror.NewSingleTracker(s, b.progress)
		keys.Review = f.cache.Review
		defer keys.Close()
		for ctx.Err() == nil {
			if err := f.update(ctx, keys, b); err != nil && ctx.Err() == nil {
				return err
			}
			select {
			case <-keys.Changed():
			case <-ctx.Done():
			}
		}
		return context.Cause(ctx)
	})
}

// update gives b the value of the current keys. If it returns an error, b receives no further
// updates.
func (f *cachedFollower[T]) update(ctx context.Context, keys *keymirror.Tracker, b *Binding[T]) error {
	starting, limited := f.last == nil && f.saved.IsZero(), ctx
	if starting {
		var cancel context.CancelFunc
		limited, cancel = f.cache.Limit(ctx)
		defer cancel()
	}
	var view *View
	var snapshot *keymirror.Snapshot
	err := keys.Read(limited, func(s *keymirror.Snapshot) (err error) {
		snapshot = s
		view, err = f.source.read(limited, s)
		return err
	})
	if err != nil {
		if ctx.Err() != nil {
			return nil
		}
		if !retry.Temporary(err) && !errors.Is(err, kv.ErrCompacted) && !errors.Is(err, kv.ErrFutureRevision) {
			return b.survive(err)
		}
		if errors.Is(err, retry.ErrOtherCluster) && b.hasValue.Load() {
			// This is no outage for watchStore, because the other cluster responds.
			return b.survive(f.explainCached(err))
		}
		if starting {
			_ = f.fallback(ctx, b, err, nil) // if the cache has no usable values, the start keeps waiting for the store
		}
		return nil
	}
	gone := len(view.Keys) == 0 && !f.source.single
	// A new copy decides like one that has run with the saved keys. Otherwise a deleted prefix
	// would overwrite the good values in the file.
	isLoss := func() bool { return f.isLoss(limited, view, snapshot.ClusterID()) }
	if starting && gone && f.fallback(ctx, b, f.source.goneError(), isLoss) == nil {
		f.last = view
		return nil
	}
	value, err := f.value(limited, view, snapshot.ClusterID())
	if err == nil {
		f.cache.Save(snapshot)
		f.saved = time.Time{}
	} else {
		err = f.explainCached(err)
	}
	hasRecovered := err == nil && b.Err() != nil
	errorIsOutdated := b.failures.IsFailing() || hasRecovered
	changed := !sameKeys(f.last, view) || errorIsOutdated
	f.last = view
	if starting && err != nil {
		return f.fallback(ctx, b, err, nil)
	} else if changed {
		b.setResult(value, view, err)
	}
	return nil
}

// explainCached wraps err in a [CachedError] if the value of the binding is from the cache.
func (f *cachedFollower[T]) explainCached(err error) error {
	if f.saved.IsZero() {
		return err
	}
	return &CachedError{Saved: f.saved, Err: err}
}

// fallback gives b the saved value. If needed is not nil, it is called after the guard has seen the
// saved keys, and decides whether they are used.
func (f *cachedFollower[T]) fallback(ctx context.Context, b *Binding[T], cause error, needed func() bool) error {
	return f.cache.Fallback(ctx, cause, func(s *keymirror.Snapshot) error {
		view, err := f.source.read(ctx, s)
		if err != nil {
			return err
		}
		value, err := f.value(ctx, view, s.ClusterID())
		if err == nil && needed != nil && !needed() {
			return errors.New("it contains no settings, or only deleted ones")
		}
		if err == nil {
			f.saved = s.Record().Time
			b.set(&value, view.Revision, &CachedError{Saved: f.saved, Err: cause})
		}
		return err
	})
}
