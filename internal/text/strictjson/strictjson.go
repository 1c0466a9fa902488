// Package strictjson reads JSON, and rejects the input that encoding/json would drop or change:
// repeated names, unknown fields, invalid UTF-8 and unpaired surrogates. Syntax errors have the
// type [json.SyntaxError].
package strictjson

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/text/deepjson"
)

// These errors are exported so that a caller can recognize them, and give more specific advice.
var (
	ErrEncoding   = errors.New("the text is not valid UTF-8")
	ErrTrailing   = errors.New("unexpected data after the JSON value")
	ErrIncomplete = errors.New("unexpected end of JSON input")
)

var (
	anyType         = reflect.TypeFor[any]()
	rawType         = reflect.TypeFor[json.RawMessage]()
	unmarshalerType = reflect.TypeFor[json.Unmarshaler]()
)

// Unmarshal is a strict [json.Unmarshal]. Objects and arrays in a [json.RawMessage] stay unchanged,
// and only their syntax is checked.
//
// For fields with omitempty, "" and 0 are errors, because they would look like an absent field. The
// struct tag `input:"zero"` allows "" and 0. `input:"nonzero"` forbids them even in a pointer
// field. `input:"nonnull"` forbids null.
func Unmarshal(text []byte, into any) error { return Limits{}.Unmarshal(text, into) }

// Unmarshal is like the function [Unmarshal], within the limits.
func (l Limits) Unmarshal(text []byte, into any) error {
	if err := l.admit(text, reflect.TypeOf(into)); err != nil {
		return err
	}
	return explain(text, deepjson.Unmarshal(text, into))
}

// admit checks the first value of text against the type t, and reserves its memory.
func (l Limits) admit(text []byte, t reflect.Type) error {
	if !utf8.Valid(text) {
		return ErrEncoding
	}
	r := checker{Reader: NewReader(text), limits: l}
	if err := r.check(field{Type: t}); err != nil {
		if l.Depth > 0 && deepjson.IsDeep(text) { // a better error is not worth a large stack
			return err
		}
		return cmp.Or(syntaxError(text), err)
	}
	if l.Reserve == nil {
		return nil
	}
	return l.Reserve(r.elements)
}

// syntaxError needs a large stack for a deep text that is invalid.
func syntaxError(text []byte) error {
	if deepjson.Valid(text) {
		return nil
	}
	return explain(text, json.Unmarshal(text, new(json.RawMessage)))
}

// explain rewords an error of [json.Unmarshal], which may be nil.
func explain(text []byte, err error) error {
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && wrong.Field != "" {
		return fmt.Errorf("the field %s has a JSON value of the wrong type or range: %s", wrong.Field, wrong.Value)
	} else if ok {
		return fmt.Errorf("the JSON value has the wrong type: %s", wrong.Value)
	}
	if _, ok := errors.AsType[*json.SyntaxError](err); ok {
		switch _, cause := NewReader(text).Raw(); {
		case cause == nil:
			return fmt.Errorf("%w: %w", ErrTrailing, err)
		case errors.Is(cause, io.ErrUnexpectedEOF):
			return ErrIncomplete
		}
	}
	return err
}

// Check returns an error unless text is one JSON value that can be decoded without loss.
func Check(text []byte) error { return Limits{}.Check(text) }

// Check is like the function [Check], within the limits.
func (l Limits) Check(text []byte) error {
	if err := l.admit(text, anyType); err != nil {
		return err
	}
	return syntaxError(text)
}

// field describes the Go value into which a JSON value is decoded.
type field struct {
	reflect.Type
	name             string
	nonzero, nonnull bool
}

// check reads the next JSON value. It returns an error if the value is not acceptable for the
// destination field f.
func (r *checker) check(f field) error {
	for f.Kind() == reflect.Pointer {
		f.Type = f.Elem()
	}
	kind := r.Peek()
	if f.Type == rawType || kind != '{' && kind != '[' {
		raw, err := r.Raw()
		if err != nil {
			return err
		}
		return f.checkScalar(raw)
	}
	if err := r.enter(); err != nil {
		return err
	}
	if kind == '{' {
		return r.checkObject(f)
	}
	return r.Each(func(string) error {
		if err := r.addElement(); err != nil {
			return err
		}
		return r.check(f.element())
	})
}

func (r *checker) checkObject(f field) error {
	seen := map[string]bool{}
	var invalid error // the error for a null value; it is returned last, because an error for a repeated name is more useful
	err := r.Each(func(name string) error {
		id, value := name, f.element()
		if f.Kind() == reflect.Struct {
			id = foldName(name)
			if known, ok := fieldsOf(f.Type)[id]; ok {
				value = known
			} else if !reflect.PointerTo(f.Type).Implements(unmarshalerType) { // such a type rejects unknown fields itself
				return fmt.Errorf("unknown field %.64q", name)
			}
		} else if err := r.addElement(); err != nil {
			return err
		}
		if seen[id] {
			return fmt.Errorf("an object contains the name %.64q twice", name)
		}
		seen[id] = true
		if r.Peek() == 'n' {
			null, err := r.Raw()
			if err != nil {
				return err
			}
			invalid = cmp.Or(invalid, value.checkScalar(null))
			return nil
		}
		return r.check(value)
	})
	return cmp.Or(err, invalid)
}

func (f field) checkScalar(raw []byte) error {
	switch isNumber := reflect.Int <= f.Kind() && f.Kind() <= reflect.Float64; {
	case raw[0] == 'n' && f.nonnull:
		return fmt.Errorf("the field %s contains null; set a value, or omit it", f.name)
	case raw[0] == 'n':
	// A field marked as nonzero rejects only "" and the number 0. It accepts a string such as the
	// duration "0s".
	case f.nonzero && (string(raw) == `""` || isNumber && !bytes.ContainsAny(raw, "123456789")):
		return fmt.Errorf("the field %s cannot be %.20s; to use the default, omit it", f.name, raw)
	case raw[0] == '"':
		return checkString(raw)
	}
	return nil
}

// element returns the type and the rules for the elements of f, which is a slice, array or map. An
// element may be null only if its type can represent null. Otherwise null would silently become a
// zero value such as "".
func (f field) element() field {
	if k := f.Kind(); k != reflect.Slice && k != reflect.Array && k != reflect.Map {
		return field{Type: anyType}
	}
	t := f.Elem()
	return field{Type: t, name: f.name, nonnull: t != anyType && t != rawType && t.Kind() != reflect.Pointer}
}

// foldName returns the same text for all names that encoding/json assigns to the same struct field.
func foldName(name string) string { return strings.ToLower(strings.ToUpper(name)) }

// structFields caches the results of fieldsOf.
var structFields sync.Map

// fieldsOf returns the JSON fields of a struct type. The map keys are the field names in lower
// case; see foldName.
func fieldsOf(t reflect.Type) map[string]field {
	if cached, ok := structFields.Load(t); ok {
		return cached.(map[string]field)
	}
	fields := map[string]field{}
	for _, f := range reflect.VisibleFields(t) {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.IsExported() && name != "-" && (name != "" || !f.Anonymous) {
			name, input := cmp.Or(name, f.Name), f.Tag.Get("input")
			ambiguous := strings.Contains(options, "omit") && f.Type.Kind() != reflect.Pointer && f.Type != rawType
			fields[foldName(name)] = field{f.Type, name, ambiguous && input != "zero" || input == "nonzero", input == "nonnull"}
		}
	}
	structFields.Store(t, fields)
	return fields
}
