package config

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/text/textfile"
)

// decodeJSON decodes a JSON value for [Update].
func decodeJSON(key string, data []byte, target any) error {
	v, data := reflect.ValueOf(target).Elem(), withoutMark(data)
	err := json.Unmarshal(data, target)
	if err == nil {
		// Fail if decoding has lost data inside a JSON list, for example by rounding a number.
		// Update writes lists back as a whole, which would make the loss permanent. Objects need no
		// check, because Update writes only their changed fields.
		err = checkExact(v, onlyLists(data))
	}
	if err != nil {
		return invalidValue(key, v.Type(), err)
	}
	return nil
}

// onlyLists returns a copy of the JSON data in which all scalar values outside of arrays are null.
// For example, {"a":1,"b":[2]} becomes {"a":null,"b":[2]}.
func onlyLists(data json.RawMessage) json.RawMessage {
	if bytes.HasPrefix(bytes.TrimSpace(data), []byte("[")) {
		return data
	}
	members, _ := objectOf(data) // nil unless data is an object; a nil map is encoded as null
	for name, member := range members {
		members[name] = onlyLists(member)
	}
	out, _ := json.Marshal(members) // the members are valid JSON
	return out
}

// unmarshal decodes JSON into v. Unlike [json.Unmarshal], it returns an error if v cannot represent
// the data exactly.
func unmarshal(data []byte, v reflect.Value) error {
	if v.Kind() == reflect.Slice {
		v.SetZero() // package json would retain fields of the earlier elements
	}
	unshare(v)
	if err := json.Unmarshal(data, v.Addr().Interface()); err != nil {
		return err
	}
	return checkExact(v, data)
}

// checkExact returns an error if information was lost when package json decoded data into v.
// Examples are a rounded number, an invalid character, and a list that is too long for a Go array.
func checkExact(v reflect.Value, data []byte) error {
	if !utf8.Valid(data) || textfile.UnpairedSurrogate(data) >= 0 {
		return errors.New("the JSON contains a character that is incomplete or not in UTF-8")
	}
	exact, err := decodeExact(data)
	if err != nil {
		return err
	}
	return checkDecoded(v, exact)
}

// checkDecoded returns an error if decoding JSON into v has lost data, for example by rounding a
// number. For comparison, pass the same JSON decoded with [json.Decoder.UseNumber].
func checkDecoded(v reflect.Value, exact any) error {
	inInterface := false
	for v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface {
		inInterface, v = v.Kind() == reflect.Interface, v.Elem()
	}
	if !v.IsValid() || decodesItself(v.Type()) {
		return nil
	}
	switch exact := exact.(type) {
	case json.Number:
		if v.CanFloat() {
			return checkFloat(exact.String(), v.Type().Bits(), inInterface)
		}
	case []any:
		if v.Kind() != reflect.Array && v.Kind() != reflect.Slice {
			return nil
		}
		if v.Kind() == reflect.Array && len(exact) > v.Len() {
			return fmt.Errorf("a list has %d elements, but the array has only %d", len(exact), v.Len())
		}
		for i := range min(len(exact), v.Len()) {
			if err := checkDecoded(v.Index(i), exact[i]); err != nil {
				return err
			}
		}
	case map[string]any:
		for name, member := range exact {
			if err := checkDecoded(memberOf(v, name), member); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkFloat checks that a JSON number can be decoded into a float.
func checkFloat(text string, bits int, inInterface bool) error {
	n, err := parseFloat(text, bits)
	if err != nil || !inInterface || strings.ContainsAny(text, ".eE") {
		return err
	}
	// Package json stores numbers in an interface{} as float64. Reject an integer that this would
	// silently round.
	if text != strconv.FormatFloat(n, 'f', -1, bits) {
		return errors.New("an integer has too many digits for the type any; use an integer type or json.Number")
	}
	return nil
}

// memberOf returns the map element or struct field of v into which the JSON member with this name
// was decoded, or the zero Value.
func memberOf(v reflect.Value, name string) (member reflect.Value) {
	switch v.Kind() {
	case reflect.Map:
		if key := reflect.New(v.Type().Key()).Elem(); decodeName(key, name) == nil {
			return v.MapIndex(key)
		}
	case reflect.Struct:
		for _, field := range reflect.VisibleFields(v.Type()) {
			own, stored := fieldName(field)
			if stored && field.IsExported() && (own == name || !member.IsValid() && strings.EqualFold(own, name)) {
				member, _ = v.FieldByIndexErr(field.Index) // the zero Value behind a nil pointer
			}
		}
	}
	return member
}
