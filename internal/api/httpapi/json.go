package httpapi

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// WriteJSON sends v as the response.
func WriteJSON(w http.ResponseWriter, status int, v any) {
	text, err := wire.EncodeJSON(v)
	if err != nil { // not possible for the types of the API
		status, text = http.StatusInternalServerError, []byte("{}\n")
	}
	WriteJSONText(w, status, text)
}

// WriteJSONText sends encoded JSON as the response.
func WriteJSONText(w http.ResponseWriter, status int, text []byte) {
	setJSONHeader(w)
	w.WriteHeader(status)
	_, _ = w.Write(text) // the client may have closed the connection
}

// JSONParts returns a function that sends a part of a JSON response with the status 200.
func JSONParts(w http.ResponseWriter) Parts {
	setJSONHeader(w)
	return func(part []byte) { _, _ = w.Write(part) } // the client may have closed the connection
}

func setJSONHeader(w http.ResponseWriter) {
	h := w.Header()
	h["Content-Type"] = jsonType
	h["Cache-Control"] = noStore
}

// These header values are shared, to avoid allocations for each response.
var (
	jsonType = []string{"application/json"}
	noStore  = []string{"no-store"}
)

// ReadJSON decodes a request body. It rejects unknown fields, and text that is not valid UTF-8, which
// encoding/json would change. An empty body is equal to {}. See also [DecodeText].
func ReadJSON(body io.Reader, into any) error {
	d := json.NewDecoder(transform.NewReader(DecodeText(body), encoding.UTF8Validator))
	d.DisallowUnknownFields()
	err := d.Decode(into)
	if errors.Is(err, io.EOF) {
		return nil
	}
	if err == nil {
		if _, err = d.Token(); errors.Is(err, io.EOF) {
			return nil
		}
		if !errors.As(err, new(*http.MaxBytesError)) {
			err = errors.New("unexpected data after the JSON value")
		}
	}
	var tooLarge *http.MaxBytesError
	var wrongType *json.UnmarshalTypeError
	switch {
	case errors.As(err, &tooLarge):
		return errTooLarge(tooLarge.Limit)
	case errors.Is(err, encoding.ErrInvalidUTF8):
		err = errors.New("the text is not valid UTF-8")
	case errors.As(err, &wrongType) && wrongType.Field != "":
		err = fmt.Errorf("the field %s has a JSON value of the wrong type or range: %s", wrongType.Field, wrongType.Value)
	}
	return kv.Errorf(kv.InvalidArgument, "invalid request body: %s", strings.TrimPrefix(err.Error(), "json: "))
}

// DecodeText returns a reader for a request body that can be a file of a Windows program. If the body starts with
// a byte-order mark, the reader removes the mark and converts UTF-16 to UTF-8.
func DecodeText(body io.Reader) io.Reader {
	return transform.NewReader(body, unicode.BOMOverride(transform.Nop))
}

// AppendText appends the JSON field for the key or value b to out: "name":"text", or
// "name_base64":"…" if b is not valid UTF-8.
func AppendText(out []byte, name string, b []byte) []byte {
	out = append(append(out, '"'), name...)
	if !utf8.Valid(b) {
		out = base64.StdEncoding.AppendEncode(append(out, `_base64":"`...), b)
		return append(out, '"')
	}
	return AppendString(append(out, `":`...), b)
}

// AppendString appends valid UTF-8 as a JSON string.
func AppendString(out, text []byte) []byte { return append(appendEscaped(append(out, '"'), text), '"') }

// PartBytes is the buffer size in bytes at which a long response is flushed to the client.
const PartBytes = 32 << 10

// Parts is a function that sends one part of a long JSON response. A part does not end with a
// newline. Sending in parts avoids holding the whole response in memory, which matters because JSON
// can be six times as long as the value that it encodes.
type Parts func(part []byte)

// Flush sends the bytes in the argument out if there are at least PartBytes of them. It returns the
// bytes that it has not sent.
func (send Parts) Flush(out []byte) []byte {
	if len(out) < PartBytes {
		return out
	}
	send(out)
	return out[:0]
}

// AppendText is like the function [AppendText], but sends the buffer each time that it is full,
// even in the middle of the text.
func (send Parts) AppendText(out []byte, name string, b []byte) []byte {
	out = append(append(out, '"'), name...)
	start, encode := `":"`, appendEscaped
	if !utf8.Valid(b) {
		start, encode = `_base64":"`, base64.StdEncoding.AppendEncode
	}
	out = append(out, start...)
	for part := range slices.Chunk(b, 3*PartBytes/4) { // base64 encodes groups of 3 bytes
		out = send.Flush(encode(out, part))
	}
	return append(out, '"')
}

func appendEscaped(out, text []byte) []byte {
	const digits = "0123456789abcdef"
	start := 0
	for i, c := range text {
		if c >= ' ' && c != '"' && c != '\\' {
			continue
		}
		out = append(out, text[start:i]...)
		start = i + 1
		switch c {
		case '"', '\\':
			out = append(out, '\\', c)
		case '\n':
			out = append(out, '\\', 'n')
		case '\t':
			out = append(out, '\\', 't')
		case '\r':
			out = append(out, '\\', 'r')
		default:
			out = append(out, '\\', 'u', '0', '0', digits[c>>4], digits[c&15])
		}
	}
	return append(out, text[start:]...)
}
