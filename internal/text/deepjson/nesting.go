package deepjson

// Nesting follows the depth of a stream of JSON values, because [encoding/json] has no such limit.
type Nesting struct {
	depth             int
	inString, escaped bool
}

// Depth returns the number of open objects and arrays.
func (n *Nesting) Depth() int { return n.depth }

// Scan takes the next bytes of the stream, and returns how many it has used. It stops after the
// last bracket of a message, and before a bracket that exceeds maxDepth.
func (n *Nesting) Scan(text []byte, maxDepth int) (used int, messageEnded bool) {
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
		if n.depth > maxDepth {
			return i, false
		}
	}
	return len(text), false
}
