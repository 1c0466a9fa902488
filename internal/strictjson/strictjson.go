// Package strictjson reads JSON, and rejects the input that encoding/json would drop or change: repeated names, unknown fields,
// invalid UTF-8 and unpaired surrogates. Syntax errors have the type [json.SyntaxError].
package strictjson

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"strings"
	"sync"
	"unicode/utf8"
)

// Errors for which a caller can have better advice.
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

// Unmarshal is a strict [json.Unmarshal]. An object or array in a [json.RawMessage] only has to be valid JSON, because it is used
// as written.
func Unmarshal(text []byte, into any) error {
	if !utf8.Valid(text) {
		return ErrEncoding
	}
	err := json.Unmarshal(text, into)
	if err == nil {
		return NewReader(text).check(reflect.TypeOf(into))
	}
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
func Check(text []byte) error {
	if !utf8.Valid(text) || !json.Valid(text) {
		return Unmarshal(text, new(json.RawMessage))
	}
	return NewReader(text).check(anyType)
}

// check reads the next value, which is decoded into the type t.
func (r *Reader) check(t reflect.Type) error {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	kind := r.Peek()
	if t == rawType || kind != '{' && kind != '[' {
		raw, err := r.Raw()
		if err == nil && kind == '"' {
			err = checkString(raw)
		}
		return err
	}
	if kind == '[' {
		return r.Each(func(string) error { return r.check(elementType(t)) })
	}
	seen := map[string]bool{}
	return r.Each(func(name string) error {
		id, valueType := name, elementType(t)
		if t.Kind() == reflect.Struct {
			id = foldName(name)
			if !reflect.PointerTo(t).Implements(unmarshalerType) { // such a type rejects unknown fields itself
				valueType = fieldsOf(t)[id]
			}
		}
		switch {
		case valueType == nil:
			return fmt.Errorf("unknown field %.64q", name)
		case seen[id]:
			return fmt.Errorf("an object contains the name %.64q twice", name)
		}
		seen[id] = true
		return r.check(valueType)
	})
}

func elementType(t reflect.Type) reflect.Type {
	if k := t.Kind(); k == reflect.Slice || k == reflect.Array || k == reflect.Map {
		return t.Elem()
	}
	return anyType
}

// foldName returns the same text for all names that encoding/json assigns to the same struct field.
func foldName(name string) string { return strings.ToLower(strings.ToUpper(name)) }

// structFields caches the results of fieldsOf.
var structFields sync.Map

// fieldsOf returns the types of the JSON fields of a struct by their folded names.
func fieldsOf(t reflect.Type) map[string]reflect.Type {
	if cached, ok := structFields.Load(t); ok {
		return cached.(map[string]reflect.Type)
	}
	fields := map[string]reflect.Type{}
	for _, f := range reflect.VisibleFields(t) {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.IsExported() && name != "-" && (name != "" || !f.Anonymous) {
			fields[foldName(cmp.Or(name, f.Name))] = f.Type
		}
	}
	structFields.Store(t, fields)
	return fields
}
