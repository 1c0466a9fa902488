package httpapi

import (
	"encoding/base64"
	"net/http"
	"slices"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/api/wire"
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

// JSONParts prepares a JSON response with the status 200 that is sent in parts. Each call of the
// returned function writes the next part.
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

// Parts is a function that sends the next piece of a long JSON response, so that the whole response
// is never in memory. This matters because JSON escaping can make a value six times as long. A
// piece does not end with a newline.
type Parts func(part []byte)

// Flush sends the buffer if it holds at least PartBytes bytes, and returns it emptied. A smaller
// buffer is returned unchanged.
func (send Parts) Flush(out []byte) []byte {
	if len(out) < PartBytes {
		return out
	}
	send(out)
	return out[:0]
}

// AppendText appends a JSON field with the given name and the value b to the buffer out. Unlike the
// function [AppendText], it sends the buffer whenever it is full, even in the middle of the value.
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
