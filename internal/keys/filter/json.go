package filter

import (
	"bytes"
	"encoding/json"
	"strconv"

	"github.com/concord-kv/concord/internal/text/deepjson"
)

// object caches those fields of a JSON object that the filter expression uses. Its slices
// have the order of [program.fields].
type object struct {
	raw     map[string]json.RawMessage
	values  []any
	decoded []bool
}

// jsonText returns the key's value without a leading byte-order mark, which Windows programs add.
func (r *run) jsonText() []byte { return bytes.TrimPrefix(r.key.Value, []byte("\uFEFF")) }

func (r *run) readObject() error {
	text := bytes.TrimLeft(r.jsonText(), " \t\r\n")
	if len(text) == 0 || text[0] != '{' {
		return ErrNoFields
	}
	if len(text) > maxJSON {
		return ErrTooExpensive
	}
	if deepjson.Unmarshal(text, &r.object.raw) != nil {
		return ErrNoFields
	}
	n := len(r.filter.fields)
	r.object.values, r.object.decoded = make([]any, n), make([]bool, n)
	return nil
}

// field returns the JSON field that has index i in [program.fields], or nil if it is missing.
func (r *run) field(i int) any {
	if !r.object.decoded[i] {
		r.object.decoded[i] = true
		if raw, ok := r.object.raw[r.filter.fields[i]]; deepjson.IsDeep(raw) {
			r.stop(ErrTooExpensive)
		} else if ok {
			r.untimed(func() { r.object.values[i], _ = decode(raw) })
		}
	}
	return r.object.values[i]
}

// value returns the decoded value of the key, or its text if the value is not JSON.
func (r *run) value() any {
	if r.decoded {
		return r.whole
	}
	r.decoded = true
	if len(r.key.Value) > maxJSON || isDeepJSON(r.jsonText()) {
		r.stop(ErrTooExpensive)
		return nil
	}
	var ok bool
	r.untimed(func() { r.whole, ok = decode(r.jsonText()) })
	if !ok {
		r.whole = string(r.key.Value)
	}
	return r.whole
}

// isDeepJSON returns false for other text with many brackets, which a filter can still read.
func isDeepJSON(text []byte) bool { return deepjson.IsDeep(text) && deepjson.Valid(text) }

// decode decodes JSON. It returns the types nil, bool, string, []any, map[string]any and
// numbers, see [toNumber].
func decode(data []byte) (_ any, ok bool) {
	if deepjson.IsDeep(data) { // callers have refused such a text if it is valid
		return nil, false
	}
	d := json.NewDecoder(bytes.NewReader(data))
	d.UseNumber()
	var v any
	if d.Decode(&v) != nil {
		return nil, false
	}
	if rest := bytes.TrimLeft(data[d.InputOffset():], " \t\r\n"); len(rest) > 0 {
		return nil, false
	}
	return normalize(v), true
}

// normalize converts a [json.Number], which is text, to a numeric Go value. It returns all other
// values unchanged. The elements of lists and objects are normalized later, when they are read.
func normalize(v any) any {
	if n, ok := v.(json.Number); ok {
		return toNumber(string(n))
	}
	return v
}

// normalize is like the function [normalize], but counts the element as a step.
func (r *run) normalize(v any) any {
	if !r.advance(stepsOf(v)) {
		return nil
	}
	return normalize(v)
}

// maxDigits is the maximum number of characters of a 64-bit integer in decimal notation.
const maxDigits = 20

// toNumber converts a JSON number to an int64 if possible, or else to a uint64. If neither can hold
// the number, it returns the nearest float64.
func toNumber(text string) any {
	if len(text) <= maxDigits { // the errors of package strconv contain a copy of the text
		if i, err := strconv.ParseInt(text, 10, 64); err == nil {
			return i
		}
		if u, err := strconv.ParseUint(text, 10, 64); err == nil {
			return u
		}
	}
	f, _ := strconv.ParseFloat(text, 64) // infinite if the number is too large
	return f
}
