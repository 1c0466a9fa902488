package config

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"log/slog"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/keys/report"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// Validator is an optional interface of the structs that [Bind] fills. If Validate returns an error
// for the new values of the keys, the binding retains the last valid value.
type Validator interface{ Validate() error }

// Binding contains a value that is updated when keys in a store change. Its methods are safe for
// concurrent use.
type Binding[T any] struct {
	cancel   context.CancelFunc
	done     chan struct{} // closed when the binding no longer follows the keys
	hasValue atomic.Bool
	source   source
	progress *keymirror.Progress // of the watch of the keys
	failures retry.FailureLog    // owned by the goroutine that follows the keys

	mu       sync.Mutex
	value    T
	revision kv.Revision // the revision of value
	err      error       // why the newest keys are invalid, or cannot be read
	outage   error       // why the store cannot confirm that the newest keys are current
	seen     *View       // the newest state; nil before the first response of the store
	changed  chan struct{}
	rejected kv.Revision // the revision of the newest keys, if they are invalid
	reporter *report.Reporter
	ended    bool
}

// Bind fills a struct with the values of the keys that start with prefix. It updates the struct
// after each change of the keys, until ctx ends, the store is closed or [Binding.Close] is called.
// It returns an error if the current values are not valid. The keys of locks and queues are
// ignored.
//
// After the start, no error ends the binding. If the program loses its permission, for example, the
// binding keeps its value, reports the error in [Binding.Err] and in the log, and tries again at
// least every ten seconds.
//
// A field returns to its default when its key is deleted or expires. This includes the last key of
// the prefix. The last valid value remains if a value is invalid, if the prefix loses several keys
// at once and is then empty, or if the cluster is new and empty. Bind then logs a warning to
// [log/slog.Default]. It also warns if no key matches a field.
//
// defaults contains the values of fields without a key. The key of a field is prefix, followed by
// the name in the tag json, or by the name of the field in lower case. A nested struct or map, or a
// pointer to one, receives the keys with the prefix NAME/, unless the key NAME exists: its value is
// then a JSON object. The fields of an embedded struct have no prefix of their own. Keys below the
// name of a slice are an error. Other keys are ignored.
//
// The value of a key is the text of the field: a string, a number, true or false, a [time.Duration]
// such as 1m30s, or the text of an [encoding.TextUnmarshaler]. An integer is decimal unless it
// starts with 0x, 0o or 0b; an [io/fs.FileMode] such as 0644 is octal. Slices, maps and all other
// types are JSON. Pointers accept JSON, and otherwise the text. The type any receives a JSON list
// or object, a boolean or number that converts back to the same text, and otherwise the text. An
// empty value makes a pointer, slice, map or interface nil. A value that does not fit its type is
// an error.
func Bind[T any](ctx context.Context, s kv.Store, prefix string, defaults T) (*Binding[T], error) {
	return bind(ctx, s, prefix, false, fieldDecoder(prefix, defaults))
}

func fieldDecoder[T any](prefix string, defaults T) func(*View) (T, error) {
	warned := false
	return func(v *View) (T, error) {
		value := clone(defaults)
		found, err := fill(&value, prefix, v.Keys)
		if err := errors.Join(err, validate(&value)); err != nil {
			return value, err
		}
		if !found && !warned {
			slog.Warn("the prefix has no settings, so the program uses its defaults", "prefix", prefix, "unmatched_keys", len(v.Keys))
		}
		warned = !found
		return value, nil
	}
}

// BindJSON is like [Bind], but decodes the value from a single key that contains JSON. If the key
// does not exist, it uses the given defaults.
func BindJSON[T any](ctx context.Context, s kv.Store, key string, defaults T) (*Binding[T], error) {
	return bind(ctx, s, key, true, jsonDecoder(key, defaults))
}

func jsonDecoder[T any](key string, defaults T) func(*View) (T, error) {
	return func(v *View) (T, error) {
		value := clone(defaults)
		if k, ok := v.Keys[""]; ok {
			if err := unmarshal(withoutMark(k.Value), reflect.ValueOf(&value).Elem()); err != nil {
				return value, invalidValue(key, reflect.TypeFor[T](), err)
			}
		}
		return value, validate(&value)
	}
}

func validate(value any) error {
	if v, ok := value.(Validator); ok {
		return v.Validate()
	}
	return nil
}

// bind returns a binding without a cache. If single is true, the binding follows only the key that
// equals prefix. Otherwise it follows all keys that start with prefix.
func bind[T any](ctx context.Context, s kv.Store, prefix string, single bool, decode func(*View) (T, error)) (*Binding[T], error) {
	f := &plainFollower[T]{guard: guard[T]{source: source{ctx, s, prefix, single}, decode: decode}}
	return start(ctx, f.source, f.run)
}

// plainFollower keeps the value of a binding without a cache up to date.
type plainFollower[T any] struct {
	guard[T]
	last *View // the last keys that were decoded
}

func (f *plainFollower[T]) run(ctx context.Context, b *Binding[T]) error {
	pause := retry.ForOperator(f.source.store)
	for {
		began := time.Now()
		err := f.follow(ctx, b)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err := b.survive(err); err != nil {
			return err
		}
		if time.Since(began) > retry.MaxOperatorPause {
			pause.Reset()
		}
		pause.Wait(ctx)
	}
}

// follow updates b until the store returns an error, or ctx ends. It also returns the error of the
// first value.
func (f *plainFollower[T]) follow(ctx context.Context, b *Binding[T]) error {
	for all, err := range follow(ctx, f.source.store, f.source.prefix, f.source.request(b.progress)) {
		if err != nil {
			return err
		}
		view := f.source.settings(all)
		if sameKeys(f.last, view) && !b.failures.IsFailing() {
			continue
		}
		f.last = view
		value, err := f.value(ctx, view, 0)
		if err != nil && !b.hasValue.Load() {
			return err
		}
		b.setResult(value, view, err)
	}
	return nil
}

// start creates a binding, and runs the callback in a goroutine to keep it up to date. It waits for
// the binding's first value or error.
func start[T any](ctx context.Context, from source, run func(context.Context, *Binding[T]) error) (*Binding[T], error) {
	ctx, cancel := context.WithCancel(ctx)
	b := &Binding[T]{source: from, cancel: cancel, done: make(chan struct{}), changed: make(chan struct{})}
	b.progress = keymirror.NewProgress()
	b.failures = retry.FailureLog{
		Failing: "cannot read the settings; the program keeps its last ones, and tries again", Recovered: "can read the settings again",
		Attrs: []any{"prefix", from.prefix},
	}
	first := b.changed
	go func() {
		defer close(b.done)
		defer b.endReport()
		var probing sync.WaitGroup
		probing.Go(func() { b.watchStore(ctx) })
		b.set(nil, 0, run(ctx, b))
		cancel()
		probing.Wait()
	}()
	<-first
	if !b.hasValue.Load() {
		b.Close()
		return nil, b.Err()
	}
	return b, nil
}

// survive handles an error with which the store has refused to read or watch the keys. It returns
// nil if the binding must try again, and otherwise the reason for its end.
func (b *Binding[T]) survive(err error) error {
	if !b.hasValue.Load() || retry.StoreEnded(b.source.store, err) {
		return err
	}
	if errors.Is(err, kv.ErrClosed) { // a member is stopping, which watchStore reports if it lasts
		return nil
	}
	isNew := !b.failures.IsFailing() || kv.CodeOf(err) != kv.CodeOf(b.Err())
	b.failures.Record(err)
	if isNew {
		b.set(nil, 0, err)
	}
	return nil
}

// setResult stores the result of decoding the keys. After an error, the previous value remains.
func (b *Binding[T]) setResult(value T, view *View, err error) {
	b.failures.Record(nil)
	b.mu.Lock()
	b.seen, b.outage = view, nil
	b.mu.Unlock()
	if err != nil {
		slog.Warn("the program keeps its last valid settings", "prefix", b.source.prefix, "revision", view.Revision, "error", err)
		b.set(nil, view.Revision, err)
	} else {
		b.set(&value, view.Revision, nil)
	}
}

// set stores err as the result of [Binding.Err]. If value is not nil, set also makes it the current
// value of the binding.
func (b *Binding[T]) set(value *T, revision kv.Revision, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.err = err
	if value != nil {
		b.hasValue.Store(true)
		b.value, b.revision = *value, revision
	}
	b.rejected = 0
	if value == nil {
		b.rejected = revision
	}
	b.reporter.Update(b.describe)
	close(b.changed)
	b.changed = make(chan struct{})
}

// Get returns the last valid value. Do not modify its slices and maps.
func (b *Binding[T]) Get() T {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.value
}

// Revision returns the revision of the value that Get returns.
func (b *Binding[T]) Revision() kv.Revision {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.revision
}

// Err returns nil if the value from [Binding.Get] is up to date. Otherwise it returns the reason:
//   - The keys have invalid values, or have vanished together; see [Bind].
//   - The value comes from a cache; see [CachedError].
//   - The store is unavailable, or refuses to read the keys.
//   - The binding has ended.
//
// Err notices the start and the end of an outage within about ten seconds. [Binding.Changes] does
// not report outages.
func (b *Binding[T]) Err() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return cmp.Or(b.err, b.outage)
}

// Changes yields the current value, and then the new value after each change of the keys. If the
// keys have invalid values, or the store begins to refuse their reads, it yields the last valid
// value together with the error. If several changes happen in a short time, it yields only the
// result of the last one. Changes ends when ctx ends, or when the binding has ended.
func (b *Binding[T]) Changes(ctx context.Context) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		for ctx.Err() == nil {
			b.mu.Lock()
			value, err, changed := b.value, b.err, b.changed
			b.mu.Unlock()
			if !yield(value, err) {
				return
			}
			select {
			case <-changed:
			case <-b.done:
				select {
				case <-changed: // yield the reason for the end
				default:
					return
				}
			case <-ctx.Done():
				return
			}
		}
	}
}

// Close stops updating the value from the store. Get still returns the last valid value.
func (b *Binding[T]) Close() {
	b.cancel()
	<-b.done
}
