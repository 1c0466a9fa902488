package strictjson

import (
	"bytes"
	"cmp"
	"encoding/json/jsontext"
	"fmt"

	"github.com/concord-kv/concord/internal/text/textfile"
)

// Reader reads the values of a JSON text one by one. It accepts duplicate names in an object; the
// caller must handle them.
type Reader struct {
	text []byte
	dec  *jsontext.Decoder
}

// NewReader returns a reader that does not copy text.
func NewReader(text []byte) *Reader {
	// Allow duplicate names and invalid UTF-8, so that [Reader.Raw] accepts the same values as
	// encoding/json. The other methods of Reader validate their strings themselves.
	return &Reader{text, jsontext.NewDecoder(bytes.NewBuffer(text), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))}
}

// Peek returns the first byte of the next value, or '0' for a number. It returns 0 if no valid
// value follows.
func (r *Reader) Peek() byte { return byte(r.dec.PeekKind()) }

// Offset returns the position of the next value or name in the text.
func (r *Reader) Offset() int {
	return len(r.text) - len(bytes.TrimLeft(r.text[r.dec.InputOffset():], " \t\r\n,:"))
}

// Raw reads the next JSON value, and returns its bytes as they appear in the input, without copying
// them.
func (r *Reader) Raw() ([]byte, error) {
	if kind := r.Peek(); kind == '{' || kind == '[' {
		start := r.Offset()
		if err := r.dec.SkipValue(); err != nil { // unlike ReadValue, it does not recurse
			return nil, err
		}
		return r.text[start:r.dec.InputOffset()], nil
	}
	value, err := r.dec.ReadValue()
	end := int(r.dec.InputOffset())
	return r.text[end-len(value) : end], err
}

// Text reads the next JSON value. It returns a string without quotes and escapes, and any other
// value as raw JSON.
func (r *Reader) Text() (string, error) {
	raw, err := r.Raw()
	if err != nil || raw[0] != '"' {
		return string(raw), err
	}
	text, err := jsontext.AppendUnquote(nil, raw)
	if err != nil {
		return "", &StringError{Offset: int(r.dec.InputOffset()) - len(raw), error: cmp.Or(checkString(raw), ErrEncoding)}
	}
	return string(text), nil
}

// Each iterates over a JSON object or array, and calls the callback for each element. The callback
// must consume exactly one value from r. It receives the name of the field, or "" in an array.
func (r *Reader) Each(read func(name string) error) error {
	isObject := r.Peek() == '{'
	_, err := r.dec.ReadToken()
	for err == nil && r.Peek() != '}' && r.Peek() != ']' {
		var name string
		if isObject {
			name, err = r.Text()
		}
		if err == nil {
			err = read(name)
		}
	}
	if err == nil {
		_, err = r.dec.ReadToken()
	}
	return err
}

// StringError means that the string at Offset is not valid Unicode.
type StringError struct {
	error
	Offset int
}

func checkString(quoted []byte) error {
	if at := textfile.UnpairedSurrogate(quoted); at >= 0 {
		return fmt.Errorf("%s is an incomplete character (an unpaired surrogate)", quoted[at:at+len(`\ud800`)])
	}
	return nil
}
