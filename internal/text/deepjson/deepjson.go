// Package deepjson reads JSON that may be deeply nested, without growing the caller's stack.
//
// Package encoding/json recurses, so 20 KB of brackets need a stack of up to 8 MiB. The goroutine
// of a connection would keep that stack, which no limit of a member counts. Code that a request can
// reach must therefore decode the JSON of clients with this package, also if it is a stored value,
// or refuse it with [IsDeep].
package deepjson

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"runtime/debug"
	"strings"
	"sync"
)

// MaxDepth is the greatest nesting that may use the caller's stack.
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

// Unmarshal is like [json.Unmarshal]. Decoding a deep value into an interface takes so long that
// many calls could overlap, so callers refuse such a value with [IsDeep].
func Unmarshal(text []byte, into any) (err error) {
	run(text, func() { err = json.Unmarshal(text, into) })
	return err
}

// Valid is like [json.Valid].
func Valid(text []byte) (isValid bool) {
	run(text, func() { isValid = json.Valid(text) })
	return isValid
}

// run calls decode, which reads text. A deep text gets a new goroutine, whose stack ends with it. A
// panic there continues in the caller.
func run(text []byte, decode func()) {
	if !IsDeep(text) {
		decode()
		return
	}
	var failure error
	var decoding sync.WaitGroup
	decoding.Go(func() {
		defer func() {
			if value := recover(); value != nil {
				failure = fmt.Errorf("%v\n%s", value, debug.Stack())
			}
		}()
		decode()
	})
	decoding.Wait()
	if failure != nil {
		panic(failure)
	}
}
