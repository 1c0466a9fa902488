package deepjson

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
)

// deepest returns the depth of a valid JSON text, as encoding/json sees it.
func deepest(t *testing.T, text []byte) (most int) {
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	for depth := 0; depth > 0 || d.InputOffset() == 0; most = max(most, depth) {
		token, err := d.Token()
		if err != nil {
			t.Fatal(err)
		}
		switch token {
		case json.Delim('{'), json.Delim('['):
			depth++
		case json.Delim('}'), json.Delim(']'):
			depth--
		}
	}
	return most
}

// A valid message must leave no state behind, or a long stream would be refused at last.
func FuzzNesting(f *testing.F) {
	for _, text := range []string{`1`, `{"a":[{}]}`, `["\"[[","\\",{"]":"\u0022"}]`} {
		for _, around := range []uint16{0, MaxDepth - 2, MaxDepth, MaxDepth + 1} {
			f.Add(text, around, uint16(3))
		}
	}
	f.Fuzz(func(t *testing.T, inner string, around, cut uint16) {
		lists := int(around) % (2 * MaxDepth)
		text := []byte(strings.Repeat("[", lists) + inner + strings.Repeat("]", lists))
		var n Nesting
		scanned := 0
		for _, end := range []int{int(cut) % (len(text) + 1), len(text)} {
			for scanned < end && n.Depth() <= MaxDepth {
				used, ended := n.Scan(text[scanned:end], MaxDepth)
				scanned += used
				if ended && json.Valid(text) && !json.Valid(text[:scanned]) {
					t.Fatalf("the message has ended after %d of %d bytes", scanned, len(text))
				}
			}
		}
		if !json.Valid(text) {
			return
		}
		if depth := deepest(t, text); (n.Depth() > MaxDepth) != (depth > MaxDepth) {
			t.Fatalf("%d levels: the state is %+v", depth, n)
		}
		if n.Depth() <= MaxDepth && (scanned != len(text) || n != Nesting{}) {
			t.Errorf("scanned %d of %d bytes, and left the state %+v", scanned, len(text), n)
		}
	})
}
