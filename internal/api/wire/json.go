package wire

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"unicode/utf8"

	"github.com/concord-kv/concord/kv"
)

// EncodeJSON returns v as one line of JSON with a line break. It does not escape the characters <,
// > and &, so that text remains readable.
func EncodeJSON(v any) ([]byte, error) {
	var out bytes.Buffer
	e := json.NewEncoder(&out)
	e.SetEscapeHTML(false)
	err := e.Encode(v)
	return out.Bytes(), err
}

// TextOf converts a key or value to a pair of JSON fields, such as "key" and "key_base64". If b is
// valid UTF-8, the first result contains b. Otherwise the first result is nil, and the second
// contains b in base64.
func TextOf(b []byte) (text *string, encoded string) {
	if utf8.Valid(b) {
		s := string(b)
		return &s, ""
	}
	return nil, base64.StdEncoding.EncodeToString(b)
}

// BytesOf decodes a key or value from a JSON request. The request can send it as text, as in "key",
// or in base64, as in "key_base64". The result is nil if both fields are missing.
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

// RequiredBytes decodes a value that a JSON request contains either as text (field NAME) or in
// base64 (field NAME_base64). Unlike [BytesOf], it requires exactly one of these fields. An empty
// value is allowed.
func RequiredBytes(name string, text, encoded *string) ([]byte, error) {
	switch {
	case (text == nil) == (encoded == nil):
		return nil, kv.Errorf(kv.InvalidArgument, "the body needs exactly one of the fields %[1]s and %[1]s_base64; nothing was done", name)
	case text != nil:
		return []byte(*text), nil
	}
	return BytesOf(name, nil, *encoded)
}
