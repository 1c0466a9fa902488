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

// decodeJSON decodes a value that [Update] will write again. Update replaces a changed list as a whole, but
// retains the unchanged members of objects. Therefore only the lists must be decoded exactly.
func decodeJSON(key string, data []byte, target any) error {
	v, data := reflect.ValueOf(target).Elem(), withoutMark(data)
	err := json.Unmarshal(data, target)
	if err == nil {
		err = checkExact(v, onlyLists(data))
	}
	if err != nil {
		return invalidValue(key, v.Type(), err)
	}
	return nil
}

// onlyLists replaces all numbers and strings outside of lists by null.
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

// unmarshal decodes JSON into v. Unlike [json.Unmarshal], it returns an error if it would change a part of
// the value.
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

// checkExact returns an error if v, which package json has decoded from data, does not represent data exactly.
func checkExact(v reflect.Value, data []byte) error {
	if !utf8.Valid(data) || textfile.UnpairedSurrogate(data) >= 0 {
		return errors.New("the JSON contains a character that is incomplete or not in UTF-8")
	}
	var exact any
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.UseNumber()
	if err := dec.Decode(&exact); err != nil {
		return err
	}
	return checkDecoded(v, exact)
}

// checkDecoded compares the decoded value v with exact, which is the same JSON with its numbers as text. It
// finds the elements that did not fit into an array, and numbers that have lost their value.
func checkDecoded(v reflect.Value, exact any) error {
	inInterface := false
	for v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface {
		inInterface, v = v.Kind() == reflect.Interface, v.Elem()
	}
	if !v.IsValid() || decodesText(v.Type()) || reflect.PointerTo(v.Type()).Implements(reflect.TypeFor[json.Unmarshaler]()) {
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

// checkFloat checks a JSON number, given as text, that was decoded into a float. If the Go field has a float type, rounding is allowed,
// because the program expects it. If the field is an interface, package json has chosen the float type, so an integer must not be rounded.
func checkFloat(text string, bits int, inInterface bool) error {
	n, err := parseFloat(text, bits)
	if err != nil || !inInterface || strings.ContainsAny(text, ".eE") {
		return err
	}
	if text != strconv.FormatFloat(n, 'f', -1, bits) {
		return errors.New("an integer has too many digits for the type any; use an integer type or json.Number")
	}
	return nil
}

// memberOf returns the map element or struct field of v into which the JSON member with this name was decoded, or the zero Value.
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
