package wire

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"unicode/utf8"

	"github.com/concord-kv/concord/kv"
)

// EncodeJSON returns v as one line of JSON with a line break. It does not escape the characters <, >
// and &, so that text remains readable.
func EncodeJSON(v any) ([]byte, error) {
	var out bytes.Buffer
	e := json.NewEncoder(&out)
	e.SetEscapeHTML(false)
	err := e.Encode(v)
	return out.Bytes(), err
}

// TextOf returns the two JSON fields for the key or value b. If b is valid UTF-8, it is text.
// Otherwise text is nil, and the field with the suffix _base64 contains b.
func TextOf(b []byte) (text *string, encoded string) {
	if utf8.Valid(b) {
		s := string(b)
		return &s, ""
	}
	return nil, base64.StdEncoding.EncodeToString(b)
}

// BytesOf returns the key or value in the two JSON fields of a request: either text in the field
// called name, or base64 in the field with the suffix _base64. The result is nil if both are
// missing.
func BytesOf(name string, text *string, encoded string) ([]byte, error) {
	switch {
	case text != nil && encoded != "":
		return nil, kv.Errorf(kv.InvalidArgument, "fields %[1]s and %[1]s_base64 cannot be combined: set one of them", name)
	case text != nil:
		return []byte(*text), nil
	case encoded == "":
		return nil, nil
	}
	b, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil {
		return nil, kv.Errorf(kv.InvalidArgument, "%s_base64 is not valid base64", name)
	}
	return b, nil
}

// RequiredBytes is like [BytesOf] for a request that must have exactly one of the two fields. The field can be empty.
func RequiredBytes(name string, text, encoded *string) ([]byte, error) {
	switch {
	case (text == nil) == (encoded == nil):
		return nil, kv.Errorf(kv.InvalidArgument, "the body needs exactly one of the fields %[1]s and %[1]s_base64; nothing was done", name)
	case text != nil:
		return []byte(*text), nil
	}
	return BytesOf(name, nil, *encoded)
}
