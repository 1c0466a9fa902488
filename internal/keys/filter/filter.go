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

	"github.com/concord-kv/concord/kv"
)

// Limits of a filter.
const (
	// MaxLength is the maximum length of an expression in bytes.
	MaxLength = 4096
	// maxNodes limits the operands and operators that the compiler visits. The length does not: the
	// parser repeats b in "a < b < c" and in "b ?: c", so each level of nesting can double them.
	maxNodes = 4 * MaxLength
	// maxJSON is the maximum length in bytes of a value that is decoded as JSON. A decoded value
	// can need 50 times as much memory as its text.
	maxJSON = 1 << 20
	// smallJSON is the length in bytes up to which a value is read without a turn; see [turns].
	smallJSON = 1 << 10
)

// Reasons why a key does not match, returned by [Filter.Match].
var (
	// ErrNoFields means that the filter uses fields, but the value is not a JSON object.
	ErrNoFields = errors.New("the value is not a JSON object")
	// ErrTooExpensive means that the value exceeds the time or memory budget of an evaluation.
	ErrTooExpensive = errors.New("the value is too large for this filter")
)

// Filter is a compiled filter expression, which selects key-value pairs. It is safe for concurrent
// use.
type Filter struct {
	*program
	// Costly evaluations wait in turns, under the name caller. turns is nil outside of a [Set].
	turns  *turns
	caller string
}

// program is the part of a [Filter] that all callers with the same expression share.
type program struct {
	source    string
	condition term
	// fields lists the top-level fields that the filter expression reads from a key's JSON value.
	fields []string
	// usesValue is false if the expression uses only the key and its revisions.
	usesValue bool
	// bytes is the approximate memory of the compiled expression.
	bytes int64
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

// MatchContext is like [Filter.Match], but returns the error of ctx if ctx has ended. Use it in a
// loop over many keys, because the filter's own time limit applies to each key separately and does
// not limit the whole loop.
func (f *Filter) MatchContext(ctx context.Context, k *kv.KeyValue) (bool, error) {
	return f.match(ctx, k, nil)
}

// match is like MatchContext. If seen is not nil, match adds the JSON field names of k's value to
// seen.
func (f *Filter) match(ctx context.Context, k *kv.KeyValue, seen *seenFields) (bool, error) {
	out, err := f.schedule(ctx, k, func(hasTurn bool) (outcome, error) { return f.evaluate(k, seen, hasTurn) })
	return out.match, err
}

// outcome is the result of an evaluation.
type outcome struct {
	match bool
	// uncertain means that the time limit may give another evaluation of the value another result.
	uncertain bool
}

// schedule calls evaluate, and repeats the call in a turn if it needs one. Beginning again costs at
// most one lap, and lets an evaluation wait without holding memory or a lock.
func (f *Filter) schedule(ctx context.Context, k *kv.KeyValue, evaluate func(hasTurn bool) (outcome, error)) (outcome, error) {
	if err := ctx.Err(); err != nil {
		return outcome{}, err
	}
	if f.turns == nil {
		return evaluate(true)
	}
	out, err := evaluate(false)
	if errors.Is(err, errNeedsTurn) {
		err = f.turns.run(ctx, f.caller, f.inputSize(k), func() (err error) {
			out, err = evaluate(true)
			return err
		})
	}
	return out, err
}

// inputSize returns the number of bytes that an evaluation for k may decode or copy.
func (f *Filter) inputSize(k *kv.KeyValue) int {
	if !f.usesValue {
		return 0
	}
	return len(k.Value)
}

func (f *Filter) evaluate(k *kv.KeyValue, seen *seenFields, hasTurn bool) (outcome, error) {
	if !hasTurn && f.inputSize(k) > smallJSON {
		return outcome{}, errNeedsTurn
	}
	r := run{key: k, filter: f, meter: meter{hasTurn: hasTurn}}
	defer r.close()
	if len(f.fields) > 0 {
		if err := r.readObject(); err != nil {
			return outcome{}, err
		}
		if seen != nil {
			seen.add(f.fields, r.object.raw)
		}
	}
	match := r.eval(f.condition) == true
	slowMatch := match && r.used > certainTime
	return outcome{match: match, uncertain: slowMatch || errors.Is(r.err, errTimeLimit)}, r.err
}

// run is the evaluation of a filter for one key.
type run struct {
	meter
	key    *kv.KeyValue
	filter *Filter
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

// eval returns the value of t, or nil if the evaluation has stopped.
func (r *run) eval(t term) any {
	if r.err != nil {
		return nil
	}
	v := t.eval(r)
	if !r.advance(stepsOf(v)) {
		return nil
	}
	return v
}
