package config

import (
	"bytes"
	"encoding"
	"encoding/json"
	"errors"
	"io/fs"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/kv"
)

func decodesText(t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
}

// withoutMark removes a leading UTF-8 byte-order mark, which some Windows programs write.
func withoutMark(value []byte) []byte { return bytes.TrimPrefix(value, []byte("\uFEFF")) }

func decode(v reflect.Value, data []byte) (err error) {
	text := strings.TrimSpace(string(withoutMark(data)))
	switch target := v.Addr().Interface().(type) {
	case encoding.TextUnmarshaler:
		unshare(v)
		err = target.UnmarshalText([]byte(text))
	case *time.Duration:
		if *target, err = duration.Parse(text); err != nil {
			err = errDuration
		}
	case *fs.FileMode:
		*target, err = parseMode(text)
	case *[]byte:
		*target = data
	default:
		err = decodeKind(v, withoutMark(data), text)
	}
	return err
}

// decodeKind parses data into v according to v.Kind(). It handles the types that have no special
// parser. The string "text" is data with surrounding white space removed.
func decodeKind(v reflect.Value, data []byte, text string) (err error) {
	switch {
	case len(data) == 0 && canBeNil(v.Kind()): // 'concord apply' writes null as an empty value
		v.SetZero()
	case len(data) == 0 && v.Kind() == reflect.Struct: // an empty value (null) leaves the fields unchanged, as in package json
	case v.Kind() == reflect.String:
		v.SetString(string(data))
	case v.Kind() == reflect.Bool:
		var b bool
		b, err = strconv.ParseBool(text)
		v.SetBool(b)
	case v.CanInt():
		var n int64
		n, err = strconv.ParseInt(text, baseOf(text), v.Type().Bits())
		v.SetInt(n)
	case v.CanUint():
		var n uint64
		n, err = strconv.ParseUint(strings.TrimPrefix(text, "+"), baseOf(text), v.Type().Bits())
		v.SetUint(n)
	case v.CanFloat():
		var n float64
		n, err = parseFloat(text, v.Type().Bits())
		v.SetFloat(n)
	case v.CanComplex():
		var n complex128
		n, err = strconv.ParseComplex(text, v.Type().Bits())
		v.SetComplex(n)
	case v.Kind() == reflect.Pointer && !isJSONFor(v.Type(), data, text):
		fillPointer(v, func(target reflect.Value) bool { err = decode(target, data); return true })
	case v.Kind() == reflect.Interface && v.NumMethod() == 0 && v.Elem().Kind() != reflect.Pointer && !hasOwnType(data):
		v.Set(reflect.ValueOf(string(data)))
	default:
		err = unmarshal(data, v)
	}
	return err
}

func canBeNil(k reflect.Kind) bool {
	return k == reflect.Pointer || k == reflect.Slice || k == reflect.Map || k == reflect.Interface
}

// hasOwnType decides how data is decoded into an interface{} value: as JSON (true), or as a plain
// string (false). Booleans and numbers count as JSON only if their text is preserved. For example,
// the version 1.10 stays a string, because as a number it would become 1.1.
func hasOwnType(data []byte) bool {
	var value any
	if json.Unmarshal(data, &value) != nil {
		return false
	}
	switch value := value.(type) {
	case []any, map[string]any:
		return true
	case bool:
		return strconv.FormatBool(value) == string(data)
	case float64:
		// Treat "-0" as a string, not a number. Other programming languages would print that number
		// as "0", which differs from the stored text.
		return strconv.FormatFloat(value, 'f', -1, 64) == string(data) && string(data) != "-0"
	}
	return false
}

// isJSONFor decides how to decode data for the pointer type t: as JSON (true), or as plain text
// (false).
func isJSONFor(t reflect.Type, data []byte, text string) bool {
	target := withoutPointers(t)
	if reflect.PointerTo(target).Implements(reflect.TypeFor[json.Unmarshaler]()) && !decodesText(target) {
		return json.Valid(data)
	}
	if target == reflect.TypeFor[fs.FileMode]() || target.Kind() == reflect.Interface {
		return text == "null"
	}
	return json.Unmarshal(data, reflect.New(t).Interface()) == nil
}

// decodeName converts the last part of a store key to a Go map key. For example, "80" from
// "ports/80" becomes 80 for a map[int]string. It stores the result in key.
func decodeName(key reflect.Value, name string) error {
	switch {
	case decodesText(key.Type()):
	case key.Kind() == reflect.String:
		key.SetString(name)
		return nil
	case key.Kind() != reflect.Bool && !key.CanInt() && !key.CanUint() && !key.CanFloat():
		return errors.New("a name cannot be converted to a key of this map")
	}
	return decode(key, []byte(name))
}

// baseOf returns the base for [strconv.ParseInt]. Integers can have the forms of YAML and TOML,
// such as 0x1f, 0o644 and 8_080. A leading zero alone does not select the base 8.
func baseOf(text string) int {
	if digits := strings.TrimLeft(text, "+-"); len(digits) > 1 && digits[0] == '0' && !strings.ContainsAny(digits[1:2], "xXoObB") {
		return 10
	}
	return 0
}

// parseMode parses a file mode. A leading zero means octal, as in 0644. A decimal number is
// rejected if it sets bits that fs.FileMode does not define, which catches mistakes such as 644
// for 0644.
func parseMode(text string) (fs.FileMode, error) {
	const defined = fs.ModePerm | fs.ModeType | fs.ModeAppend | fs.ModeExclusive | fs.ModeTemporary |
		fs.ModeSetuid | fs.ModeSetgid | fs.ModeSticky
	n, err := strconv.ParseUint(text, 0, 32)
	if err == nil && text[0] != '0' && fs.FileMode(n)&^defined != 0 {
		err = errors.New("write an octal mode with a leading zero, such as 0644")
	}
	return fs.FileMode(n), err
}

// parseFloat is like [strconv.ParseFloat], but also rejects a number that is so small that it would
// become 0.
func parseFloat(text string, bits int) (float64, error) {
	n, err := strconv.ParseFloat(text, bits)
	if err != nil || n != 0 {
		return n, err
	}
	text, exponent := strings.ToLower(text), "e"
	if strings.Contains(text, "x") {
		exponent = "p"
	}
	if mantissa, _, _ := strings.Cut(text, exponent); strings.Trim(mantissa, "+-0._x") != "" {
		return 0, strconv.ErrRange
	}
	return n, nil
}

var errDuration = errors.New("not a duration such as 1m30s")

// invalidValue returns the error for a key whose value cannot be decoded into the type t. The error
// omits the value, which can be a secret.
func invalidValue(key string, t reflect.Type, err error) error {
	if number, ok := errors.AsType[*strconv.NumError](err); ok {
		err = number.Err
	}
	err = typeError{error: err, target: t}
	return kv.Errorf(kv.InvalidArgument, "config: the value of the key %q does not fit the type %v: %w", key, t, err)
}

// typeError marks the cause of an invalid value, for the report of a binding.
type typeError struct {
	error
	target reflect.Type
}

func (e typeError) Unwrap() error { return e.error }
