// Package deepjson reads JSON that may be deeply nested, without a large stack.
//
// Package encoding/json recurses, so 20 KB of brackets need a stack of up to 8 MiB, which no limit
// of a member counts. Code that a request can reach must therefore decode the JSON of clients with
// this package, also if it is a stored value, or refuse it with [IsDeep].
package deepjson

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"strings"
)

// MaxDepth is the greatest nesting that a decoder may follow by recursion.
const MaxDepth = 128

// IsDeep reports whether the first value of text, which may be invalid, exceeds [MaxDepth].
func IsDeep(text []byte) bool {
	if bytes.Count(text, []byte("["))+bytes.Count(text, []byte("{")) <= MaxDepth { // faster than a scan
		return false
	}
	var n Nesting
	n.Scan(text, MaxDepth)
	return n.Depth() > MaxDepth
}

// IsDeepJWT is like [IsDeep] for the header and the payload of a JWT.
func IsDeepJWT(token string) bool {
	header, rest, _ := strings.Cut(token, ".")
	payload, _, _ := strings.Cut(rest, ".")
	return isDeepPart(header) || isDeepPart(payload)
}

func isDeepPart(encoded string) bool {
	text, _ := base64.RawURLEncoding.DecodeString(encoded) // after an error, the valid beginning
	return IsDeep(text)
}

// Valid is like [json.Valid].
func Valid(text []byte) bool {
	if !IsDeep(text) {
		return json.Valid(text)
	}
	d := newDecoder(text)
	return d.SkipValue() == nil && len(bytes.TrimLeft(text[d.InputOffset():], " \t\r\n")) == 0
}

// Unmarshal is like [json.Unmarshal], but the errors for a deep text can differ.
//
// A deep value still needs a large stack if its target is an interface, or has a method
// UnmarshalJSON that recurses. Refuse such a value with [IsDeep].
func Unmarshal(text []byte, into any) error {
	if !IsDeep(text) {
		return json.Unmarshal(text, into)
	}
	shallow, err := withoutDeepLevels(text)
	if err != nil {
		return err
	}
	// Only two kinds of targets can keep the blanked levels. They receive the original text.
	original := func(d *jsontext.Decoder) []byte {
		value, _ := d.ReadValue() // the syntax was checked before the first call
		end := int(d.InputOffset())
		return text[end-len(value) : end]
	}
	targets := jsonv2.JoinUnmarshalers(
		jsonv2.UnmarshalFromFunc(func(d *jsontext.Decoder, to json.Unmarshaler) error { return to.UnmarshalJSON(original(d)) }),
		jsonv2.UnmarshalFromFunc(func(d *jsontext.Decoder, to *any) error { return json.Unmarshal(original(d), to) }),
	)
	return jsonv2.Unmarshal(shallow, into, json.DefaultOptionsV1(), jsonv2.WithUnmarshalers(targets))
}

// withoutDeepLevels returns a copy of text, in whose first value spaces replace the content of the
// objects and arrays beyond [MaxDepth]. All offsets stay the same.
func withoutDeepLevels(text []byte) ([]byte, error) {
	shallow := bytes.Clone(text)
	d := newDecoder(text)
	var contentStart int64
	for {
		token, err := d.ReadToken()
		if err != nil {
			return nil, err
		}
		opens := token.Kind() == '{' || token.Kind() == '['
		closes := token.Kind() == '}' || token.Kind() == ']'
		switch depth := d.StackDepth(); {
		case depth == 0:
			return shallow, nil
		case opens && depth == MaxDepth+1:
			contentStart = d.InputOffset()
		case closes && depth == MaxDepth:
			for i := contentStart; i < d.InputOffset()-1; i++ {
				shallow[i] = ' '
			}
		}
	}
}

// newDecoder accepts the same texts as encoding/json. Only its method ReadValue recurses.
func newDecoder(text []byte) *jsontext.Decoder {
	return jsontext.NewDecoder(bytes.NewBuffer(text), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
}
