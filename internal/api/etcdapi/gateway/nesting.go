package gateway

import (
	"fmt"

	"github.com/concord-kv/concord/internal/text/strictjson"
)

// maxNesting stops the scanners of JSON, which need about 40 bytes for each bracket. The exact
// limit is that of protojson, which does not count the list around a message.
const maxNesting = 2 * strictjson.MaxDepth

var errNesting = fmt.Errorf("the JSON request has more than %d nested objects and arrays", strictjson.MaxDepth)

// nesting follows the depth of a stream of JSON values, because [encoding/json] has no such limit.
type nesting struct {
	depth             int
	inString, escaped bool
}

func (n *nesting) isTooDeep() bool { return n.depth > maxNesting }

// scan takes the next bytes of the stream, and returns how many it has used. It stops after the
// last bracket of a message, and before a bracket that exceeds maxNesting.
func (n *nesting) scan(text []byte) (used int, messageEnded bool) {
	for i, c := range text {
		switch {
		case n.escaped:
			n.escaped = false
		case c == '"':
			n.inString = !n.inString
		case n.inString:
			n.escaped = c == '\\'
		case c == '{' || c == '[':
			n.depth++
		case c == '}' || c == ']':
			n.depth--
			if n.depth == 0 {
				return i + 1, true
			}
		}
		if n.isTooDeep() {
			return i, false
		}
	}
	return len(text), false
}
