// Package deepjson reads JSON that may be deeply nested, without growing the caller's stack.
//
// Package encoding/json recurses, so 20 KB of brackets need a stack of up to 8 MiB. The goroutine
// of a connection would keep that stack, which no limit of a member counts. Code that a request can
// reach must therefore use this package for the JSON of clients, including stored values.
package deepjson

import (
	"bytes"
	"encoding/json"
)

// harmlessDepth is a nesting for which the stack stays small.
const harmlessDepth = 32

// Unmarshal is like [json.Unmarshal].
func Unmarshal(text []byte, into any) (err error) {
	Run(text, func() { err = json.Unmarshal(text, into) })
	return err
}

// Valid is like [json.Valid].
func Valid(text []byte) (isValid bool) {
	Run(text, func() { isValid = json.Valid(text) })
	return isValid
}

// Run calls decode, which reads text. If text can be deeply nested, it uses [Isolate].
func Run(text []byte, decode func()) {
	if bytes.Count(text, []byte("["))+bytes.Count(text, []byte("{")) > harmlessDepth {
		Isolate(decode)
	} else {
		decode()
	}
}

// Isolate calls decode in a new goroutine, whose stack ends with it, and waits for it. A panic
// continues in the caller.
func Isolate(decode func()) {
	ended := make(chan any)
	go func() {
		defer func() { ended <- recover() }()
		decode()
	}()
	if value := <-ended; value != nil {
		panic(value)
	}
}
