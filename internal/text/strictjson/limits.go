package strictjson

import (
	"errors"
	"fmt"

	"github.com/concord-kv/concord/internal/text/deepjson"
)

// MaxDepth is the nesting depth of a request that a member decodes. Each level needs stack memory.
const MaxDepth = deepjson.MaxDepth

// ErrTooManyElements rejects a request that would need too much memory when it is decoded.
var ErrTooManyElements = errors.New("the JSON request contains too many elements; split it into several requests")

// Limits bounds the memory for decoding a text. A zero field means no limit. The limits do not
// apply within a json.RawMessage, which is only copied.
type Limits struct {
	// Depth is the maximum nesting of objects and arrays.
	Depth int
	// Elements is the maximum number of elements of all slices and maps together.
	Elements int
	// Reserve receives the number of elements before any of them is allocated.
	Reserve func(elements int) error
}

// checker compares a text with the Go type into which it will be decoded.
type checker struct {
	*Reader
	limits   Limits
	elements int
}

func (r *checker) enter() error {
	if most := r.limits.Depth; most > 0 && r.dec.StackDepth() >= most {
		return fmt.Errorf("the JSON value has more than %d nested objects and arrays", most)
	}
	return nil
}

func (r *checker) addElement() error {
	r.elements++
	if most := r.limits.Elements; most > 0 && r.elements > most {
		return ErrTooManyElements
	}
	return nil
}
