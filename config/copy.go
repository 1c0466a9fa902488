package config

import (
	"math/big"
	"reflect"
)

// clone copies value with its maps and slices. It does not follow pointers.
func clone[T any](value T) T {
	copyContainers(reflect.ValueOf(&value).Elem(), nil)
	return value
}

// unshare deep-copies the parts of v that a decoder could modify. Without this, decoding into v
// would also change the defaults and earlier configurations, which share memory with v.
func unshare(v reflect.Value) { copyContainers(v, map[any]reflect.Value{}) }

// copyContainers replaces the maps and slices in v with clones. The map argument tracks the
// pointers that were already cloned, to handle cycles. If it is nil, pointers are not followed.
func copyContainers(v reflect.Value, copies map[any]reflect.Value) {
	switch v.Kind() {
	case reflect.Struct:
		copyNumber(v)
		for i := range v.NumField() {
			if f := v.Field(i); f.CanSet() || v.Type().Field(i).Anonymous && f.Kind() == reflect.Struct {
				copyContainers(f, copies)
			}
		}
	case reflect.Slice, reflect.Array:
		if v.Kind() == reflect.Slice && !v.IsNil() {
			v.Set(reflect.AppendSlice(reflect.MakeSlice(v.Type(), 0, v.Len()), v))
		}
		for i := range v.Len() {
			copyContainers(v.Index(i), copies)
		}
	case reflect.Map:
		if !v.IsNil() {
			v.Set(copyMap(v))
		}
	case reflect.Interface:
		if copies != nil && v.Elem().Kind() == reflect.Pointer { // package json decodes into this pointer
			v.Set(copyPointer(v.Elem(), copies))
		}
	case reflect.Pointer:
		if copies != nil {
			v.Set(copyPointer(v, copies))
		}
	}
}

// copyMap returns a map that is not nil and has the elements of m.
func copyMap(m reflect.Value) reflect.Value {
	out := reflect.MakeMapWithSize(m.Type(), m.Len())
	for key, value := range m.Seq2() {
		out.SetMapIndex(key, value)
	}
	return out
}

func copyPointer(p reflect.Value, copies map[any]reflect.Value) reflect.Value {
	if p.IsNil() {
		return p
	}
	out, exists := copies[p.Interface()]
	if !exists {
		out = copyTarget(p)
		copies[p.Interface()] = out
		copyContainers(out.Elem(), copies)
	}
	return out
}

// copyTarget returns a pointer to a shallow copy of the target of p, or to a zero value if p is
// nil.
func copyTarget(p reflect.Value) reflect.Value {
	out := reflect.New(p.Type().Elem())
	if !p.IsNil() {
		out.Elem().Set(p.Elem())
	}
	return out
}

// copyNumber replaces a big.Int, big.Rat or big.Float with a deep copy. These types need special
// handling, because their digits are in unexported slices.
func copyNumber(v reflect.Value) {
	if !v.CanSet() {
		return
	}
	switch n := v.Addr().Interface().(type) {
	case *big.Int:
		*n = *new(big.Int).Set(n)
	case *big.Rat:
		*n = *new(big.Rat).Set(n)
	case *big.Float:
		*n = *new(big.Float).Copy(n)
	}
}
