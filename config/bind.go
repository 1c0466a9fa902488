package config

import (
	"context"
	"errors"
	"iter"
	"reflect"
	"sync"

	"github.com/concord-kv/concord/kv"
)

// Validator is an optional interface of the structs that [Bind] fills. If Validate returns an error for
// the new values of the keys, the binding retains the last valid value.
type Validator interface{ Validate() error }

// Binding contains a value that is updated when keys in a store change. Its methods are safe for concurrent use.
type Binding[T any] struct {
	cancel context.CancelFunc
	done   chan struct{} // closed when the binding no longer follows the keys

	mu       sync.Mutex
	value    T
	revision kv.Revision // of value
	err      error       // of the newest state
	changed  chan struct{}
}

// Bind fills a struct with the values of the keys that start with prefix. It updates the struct after each
// change of the keys, until ctx ends or [Binding.Close] is called. It returns an error if the current
// values are not valid.
//
// defaults contains the values of fields without a key. The key of a field is prefix, followed by the
// name in the tag json, or by the name of the field in lower case. A nested struct or map, or a pointer to
// one, receives the keys with the prefix NAME/, unless the key NAME exists: its value is then a JSON object.
// The fields of an embedded struct have no prefix of their own. Keys below the name of a slice are an
// error. Other keys are ignored.
//
// The value of a key is the text of the field: a string, a number, true or false, a [time.Duration] such
// as 1m30s, or the text of an [encoding.TextUnmarshaler]. An integer is decimal unless it starts with 0x,
// 0o or 0b; an [io/fs.FileMode] such as 0644 is octal. Slices, maps and all other types are JSON. Pointers
// and the type any accept JSON, and otherwise the text. A value that does not fit its type is an error.
func Bind[T any](ctx context.Context, s kv.Store, prefix string, defaults T) (*Binding[T], error) {
	return bind(ctx, s, prefix, false, func(v *View) (T, error) {
		value := clone(defaults)
		return value, errors.Join(fill(&value, prefix, v.Keys), validate(&value))
	})
}

// BindJSON is like [Bind], but fills a value from one key, which contains JSON. If the key does not exist,
// the value is defaults.
func BindJSON[T any](ctx context.Context, s kv.Store, key string, defaults T) (*Binding[T], error) {
	return bind(ctx, s, key, true, func(v *View) (T, error) {
		value := clone(defaults)
		if k, ok := v.Keys[""]; ok {
			if err := unmarshal(withoutMark(k.Value), reflect.ValueOf(&value).Elem()); err != nil {
				return value, invalidValue(key, reflect.TypeFor[T](), err)
			}
		}
		return value, validate(&value)
	})
}

func validate(value any) error {
	if v, ok := value.(Validator); ok {
		return v.Validate()
	}
	return nil
}

// bind starts a binding and waits for its first value. The parameters prefix and single have the
// same meaning as in the function follow.
func bind[T any](ctx context.Context, s kv.Store, prefix string, single bool, decode func(*View) (T, error)) (*Binding[T], error) {
	ctx, cancel := context.WithCancel(ctx)
	b := &Binding[T]{cancel: cancel, done: make(chan struct{}), changed: make(chan struct{})}
	first := b.changed
	go func() {
		defer close(b.done)
		for view, err := range follow(ctx, s, prefix, single) {
			if err != nil {
				b.set(nil, 0, err)
				return
			}
			value, err := decode(view)
			b.set(&value, view.Revision, err)
		}
		b.set(nil, 0, context.Cause(ctx))
	}()
	<-first
	if err := b.Err(); err != nil {
		b.Close()
		return nil, err
	}
	return b, nil
}

// set stores the result of an update of the binding. After an error, the previous value remains.
func (b *Binding[T]) set(value *T, revision kv.Revision, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.err = err; err == nil {
		b.value, b.revision = *value, revision
	}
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

// Err returns nil if the value that [Binding.Get] returns is up to date. Otherwise the error
// explains why it is not: the current values of the keys are invalid, or the binding has ended.
func (b *Binding[T]) Err() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.err
}

// Changes yields the current value, and then the new value after each change of the keys. If the
// keys have invalid values, it yields the last valid value together with the error. If several
// changes happen in a short time, it yields only the result of the last one. Changes ends when ctx
// ends, or when the binding has ended.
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

// Close ends the binding. Get still returns the last valid value.
func (b *Binding[T]) Close() {
	b.cancel()
	<-b.done
}
