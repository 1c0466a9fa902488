package config

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
)

// checkLists returns an error if an update rewrites a list whose elements have a field that the Go
// type lacks. Unlike an object, a list cannot be merged, because its elements have no identity. v
// is the decoded form of stored.
func checkLists(v reflect.Value, stored, updated []byte) error {
	before, err1 := decodeExact(stored)
	after, err2 := decodeExact(updated)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	if name, found := lostField(v, before, after); found {
		return fmt.Errorf("the change of a list would delete the field %q of its elements; add this field to the type", name)
	}
	return nil
}

// decodeExact decodes JSON without rounding its numbers.
func decodeExact(data []byte) (exact any, err error) {
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.UseNumber()
	err = dec.Decode(&exact)
	return exact, err
}

// lostField returns an unknown field of a list that differs between before and after. A list that
// was emptied or removed loses nothing by accident.
func lostField(v reflect.Value, before, after any) (name string, found bool) {
	switch before := before.(type) {
	case []any:
		if list, _ := after.([]any); len(list) > 0 && !reflect.DeepEqual(before, list) {
			return unknownField(v, before)
		}
	case map[string]any:
		object, _ := after.(map[string]any)
		for _, member := range slices.Sorted(maps.Keys(before)) {
			if name, found := lostField(memberOf(decodedValue(v), member), before[member], object[member]); found {
				return name, true
			}
		}
	}
	return "", false
}

// unknownField returns a member of an object in exact that v, its decoded form, has not received.
func unknownField(v reflect.Value, exact any) (name string, found bool) {
	v = decodedValue(v)
	if !v.IsValid() {
		return "", false
	}
	switch exact := exact.(type) {
	case []any:
		for i := range min(len(exact), v.Len()) {
			if name, found := unknownField(v.Index(i), exact[i]); found {
				return name, true
			}
		}
	case map[string]any:
		for _, member := range slices.Sorted(maps.Keys(exact)) {
			field := memberOf(v, member)
			if !field.IsValid() {
				return member, true
			}
			if name, found := unknownField(field, exact[member]); found {
				return name, true
			}
		}
	}
	return "", false
}

// decodedValue follows pointers and interfaces. It returns the zero Value for a type that decodes
// itself, because its fields need not match the JSON.
func decodedValue(v reflect.Value) reflect.Value {
	for v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface {
		v = v.Elem()
	}
	if !v.IsValid() || decodesItself(v.Type()) {
		return reflect.Value{}
	}
	return v
}

func decodesItself(t reflect.Type) bool {
	return decodesText(t) || reflect.PointerTo(t).Implements(reflect.TypeFor[json.Unmarshaler]())
}
