// Package filter selects keys by a condition such as
//
//	role == "web" && weight > 0
//
// The syntax is a subset of the language of github.com/expr-lang/expr. These names have a
// fixed meaning; every other name is a field of a value that is a JSON object:
//
//	key                              the key as text
//	value                            the JSON value, or the text if the value is not JSON
//	raw                              the value as text
//	version                          the number of puts since the key was created
//	create_revision, mod_revision    the revisions of the first and of the last put
//	lease                            the ID of the lease, as 'concord get' prints it, or nil
//
// A JSON field with one of these names is available as value.NAME. A missing field is nil,
// like a field that is null; "weight" in value is true only if the field exists. Comparisons
// with < and > are true only for two numbers or two texts. Integers from -2^63 to 2^64-1 are
// exact. If an object contains a name twice, the last value counts.
//
// The package evaluates an expression itself, because the virtual machine of expr cannot
// limit the time of an evaluation, and compares large integers as floating-point numbers.
package filter

import (
	"context"
	"errors"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"github.com/concord-kv/concord/kv"
)

// Limits of a filter.
const (
	// MaxLength is the maximum length of an expression in bytes.
	MaxLength = 4096
	// maxNodes limits the operands and operators that the compiler visits. The length does not: the
	// parser repeats b in "a < b < c" and in "b ?: c", so each level of nesting can double them.
	maxNodes = 4 * MaxLength
	// maxJSON is the maximum length in bytes of a value that is decoded as JSON. A decoded value can
	// need 50 times as much memory as its text.
	maxJSON = 1 << 20
	// smallJSON is the length in bytes up to which a JSON value is decoded without waiting for the semaphore [Filter.decoding], which
	// limits the memory for decoding.
	smallJSON = 1 << 10
	// maxCost limits the time to evaluate a filter for one key, in units of about 10 ns.
	maxCost = 2_000_000
)

// Reasons why a key does not match, returned by [Filter.Match].
var (
	// ErrNoFields means that the filter uses fields, but the value is not a JSON object.
	ErrNoFields = errors.New("the value is not a JSON object")
	// ErrTooExpensive means that the value exceeds the time or memory budget of an evaluation.
	ErrTooExpensive = errors.New("the value is too large for this filter")
)

// Filter is a compiled filter expression, which selects key-value pairs. It is safe for concurrent use.
type Filter struct {
	source    string
	condition term
	// fields lists the top-level fields that the filter expression reads from a key's JSON value.
	fields []string
	// usesValue is false if the expression uses only the key and its revisions.
	usesValue bool
	// bytes is the approximate memory of the compiled expression.
	bytes int64
	// decoding is a semaphore that limits the total size of the JSON values that the filters of a
	// [Set] decode at the same time. It is nil if the filter does not belong to a Set.
	decoding *semaphore.Weighted
	// results caches match results. It is nil unless several watches share the filter, see [Set].
	results atomic.Pointer[results]
}

// String returns the expression.
func (f *Filter) String() string { return f.source }

// Bytes estimates how many bytes of memory f occupies.
func (f *Filter) Bytes() int64 { return f.bytes }

// UsesValue reports whether the result depends on the value of a key. Otherwise
// [kv.Range.KeysOnly] is sufficient to evaluate the filter.
func (f *Filter) UsesValue() bool { return f.usesValue }

// Match reports whether k matches the filter. If the filter cannot be evaluated, k does not
// match, and the error is [ErrNoFields] or [ErrTooExpensive].
func (f *Filter) Match(k *kv.KeyValue) (bool, error) { return f.MatchContext(context.Background(), k) }

// MatchContext is like [Filter.Match], but returns the error of ctx if ctx has ended. Use it in a loop over many keys, because the filter's
// own time limit applies to each key separately and does not limit the whole loop.
func (f *Filter) MatchContext(ctx context.Context, k *kv.KeyValue) (bool, error) {
	return f.match(ctx, k, nil)
}

// match is like MatchContext. If seen is not nil, match adds the JSON field names of k's value to seen.
func (f *Filter) match(ctx context.Context, k *kv.KeyValue, seen *seenFields) (bool, error) {
	if err := ctx.Err(); err != nil {
		return false, err
	}
	if size := int64(len(k.Value)); size > smallJSON && size <= maxJSON && f.usesValue && f.decoding != nil {
		if err := f.decoding.Acquire(ctx, size); err != nil {
			return false, err
		}
		defer f.decoding.Release(size)
	}
	r := run{key: k, filter: f, budget: maxCost}
	if len(f.fields) > 0 {
		if err := r.readObject(); err != nil {
			return false, err
		}
		if seen != nil {
			seen.add(f.fields, r.object.raw)
		}
	}
	result := f.condition.eval(&r)
	if r.budget < 0 {
		return false, ErrTooExpensive
	}
	return result == true, nil
}

// run is the evaluation of a filter for one key.
type run struct {
	key    *kv.KeyValue
	filter *Filter
	budget int64 // remaining cost; negative after the budget is exceeded
	object object
	// keyText and valueText cache the key and its value as strings.
	keyText, valueText lazyText
	// whole is the decoded value, if decoded is true.
	whole   any
	decoded bool
	// elements contains the current list element of each running call of all, any, count or none.
	// These calls can be nested; the element of the outermost call is first.
	elements []any
}

// lazyText caches the conversion of bytes to a string. The conversion happens only when the string
// is first needed, because copying a long value is slow.
type lazyText struct {
	text      string
	converted bool
}

func (l *lazyText) of(data []byte) string {
	if !l.converted {
		l.text, l.converted = string(data), true
	}
	return l.text
}

// spend subtracts cost from the time budget. It returns false if the budget is exceeded; the result
// of the evaluation is then ignored.
func (r *run) spend(cost int64) bool {
	r.budget -= cost
	return r.budget >= 0
}
