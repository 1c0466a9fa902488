package config

import (
	"bytes"
	"encoding"
	"encoding/json"
	"errors"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/kv"
)

// clone copies value with its maps and slices. It does not follow pointers.
func clone[T any](value T) T {
	copyContainers(reflect.ValueOf(&value).Elem(), false)
	return value
}

// copyContainers replaces the maps and slices in v by copies. If the parameter pointers is true, it
// also copies the values to which pointers in v refer.
func copyContainers(v reflect.Value, pointers bool) {
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			if f := v.Field(i); f.CanSet() {
				copyContainers(f, pointers)
			}
		}
	case reflect.Slice:
		if !v.IsNil() {
			v.Set(reflect.AppendSlice(reflect.MakeSlice(v.Type(), 0, v.Len()), v))
			for i := range v.Len() {
				copyContainers(v.Index(i), pointers)
			}
		}
	case reflect.Map:
		if !v.IsNil() {
			out := reflect.MakeMapWithSize(v.Type(), v.Len())
			for pairs := v.MapRange(); pairs.Next(); {
				out.SetMapIndex(pairs.Key(), pairs.Value())
			}
			v.Set(out)
		}
	case reflect.Pointer:
		if pointers && !v.IsNil() {
			out := reflect.New(v.Type().Elem())
			out.Elem().Set(v.Elem())
			copyContainers(out.Elem(), pointers)
			v.Set(out)
		}
	}
}

// unmarshal decodes JSON into v. Pointers in v can refer to data that other values share, so
// unmarshal first replaces this data by copies.
func unmarshal(data []byte, v reflect.Value) error {
	if v.Kind() == reflect.Slice {
		v.SetZero() // package json would retain fields of the earlier elements
	}
	copyContainers(v, true)
	return json.Unmarshal(data, v.Addr().Interface())
}

// fill sets the fields of the struct to which target points. It returns the errors of all keys.
func fill(target any, prefix string, keys map[string]kv.KeyValue) error {
	v := reflect.ValueOf(target).Elem()
	if v.Kind() != reflect.Struct {
		return kv.Errorf(kv.InvalidArgument, "config: the type %v is not a struct; use BindJSON for a single key", v.Type())
	}
	return fillStruct(v, prefix, "", keys)
}

// fillStruct sets each field of the struct v to the value of its key. The name of this key is the
// concatenation of prefix, path and the field name.
func fillStruct(v reflect.Value, prefix, path string, keys map[string]kv.KeyValue) error {
	var errs []error
	for i := range v.NumField() {
		field := v.Type().Field(i)
		name := fieldName(field)
		switch {
		case name == "-" || !field.IsExported() && !field.Anonymous:
			continue
		case field.Anonymous && field.Type.Kind() == reflect.Struct && field.Tag.Get("json") == "":
			errs = append(errs, fillStruct(v.Field(i), prefix, path, keys))
			continue
		case !field.IsExported():
			continue
		}
		if k, ok := keys[path+name]; ok {
			errs = append(errs, setField(v.Field(i), prefix+path+name, k.Value))
		} else if field.Type.Kind() == reflect.Struct && !decodesText(v.Field(i)) {
			errs = append(errs, fillStruct(v.Field(i), prefix, path+name+"/", keys))
		}
	}
	return errors.Join(errs...)
}

// fieldName returns the name that the struct field f has in keys, after the prefix. It returns "-"
// if the field is not stored in a key.
func fieldName(f reflect.StructField) string {
	name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
	if name == "-" && options == "" {
		return "-"
	}
	if name == "" {
		return strings.ToLower(f.Name)
	}
	return name
}

func decodesText(v reflect.Value) bool {
	_, ok := v.Addr().Interface().(encoding.TextUnmarshaler)
	return ok
}

// withoutMark removes a leading UTF-8 byte-order mark, which some Windows programs write.
func withoutMark(value []byte) []byte { return bytes.TrimPrefix(value, []byte("\uFEFF")) }

// setField sets a field to the value of a key.
func setField(v reflect.Value, key string, data []byte) error {
	text := strings.TrimSpace(string(withoutMark(data)))
	var err error
	switch target := v.Addr().Interface().(type) {
	case encoding.TextUnmarshaler:
		err = target.UnmarshalText([]byte(text))
	case *time.Duration:
		if *target, err = time.ParseDuration(text); err != nil {
			err = errDuration
		}
	case *[]byte:
		*target = data
	default:
		err = setKind(v, withoutMark(data), text)
	}
	if err != nil {
		return invalidValue(key, v.Type(), err)
	}
	return nil
}

func setKind(v reflect.Value, data []byte, text string) (err error) {
	switch v.Kind() {
	case reflect.String:
		v.SetString(string(data))
	case reflect.Bool:
		var b bool
		b, err = strconv.ParseBool(text)
		v.SetBool(b)
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		var n int64
		n, err = strconv.ParseInt(text, 10, v.Type().Bits())
		v.SetInt(n)
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		var n uint64
		n, err = strconv.ParseUint(text, 10, v.Type().Bits())
		v.SetUint(n)
	case reflect.Float32, reflect.Float64:
		var n float64
		n, err = strconv.ParseFloat(text, v.Type().Bits())
		v.SetFloat(n)
	default:
		err = unmarshal(data, v)
	}
	return err
}

func decodeJSON(key string, data []byte, target any) error {
	v := reflect.ValueOf(target).Elem()
	if err := unmarshal(withoutMark(data), v); err != nil {
		return invalidValue(key, v.Type(), err)
	}
	return nil
}

// errDuration replaces the error of time.ParseDuration. That error contains the invalid value,
// which can be a secret.
var errDuration = errors.New("not a duration such as 1m30s")

// invalidValue returns an error for a value. The error does not contain the value, which can be a secret.
func invalidValue(key string, t reflect.Type, err error) error {
	var number *strconv.NumError
	if errors.As(err, &number) {
		err = number.Err
	}
	return kv.Errorf(kv.InvalidArgument, "config: the value of the key %q does not fit the type %v: %w", key, t, err)
}
