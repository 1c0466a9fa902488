package filter

import (
	"cmp"
	"math"
	"math/big"
	"strings"
)

// exactFloat is the magnitude up to which a float64 represents every integer exactly.
const exactFloat = 1 << 53

// compare returns the order of a and b. ok is false unless both are numbers or both are texts.
func compare(a, b any) (order int, ok bool) {
	if x, isText := a.(string); isText {
		y, isText := b.(string)
		return strings.Compare(x, y), isText
	}
	switch x := a.(type) {
	case int64:
		if y, ok := b.(int64); ok {
			return cmp.Compare(x, y), true
		}
	case uint64:
		if y, ok := b.(uint64); ok {
			return cmp.Compare(x, y), true
		}
	case float64:
		if y, ok := b.(float64); ok {
			return cmp.Compare(x, y), true
		}
	}
	x, y := toFloat(a), toFloat(b)
	if math.IsNaN(x) || math.IsNaN(y) {
		return 0, false
	}
	if math.Abs(x) < exactFloat || math.Abs(y) < exactFloat {
		return cmp.Compare(x, y), true
	}
	return toBig(a).Cmp(toBig(b)), true
}

// toFloat returns the nearest float64 of a number, and NaN for all other types.
func toFloat(v any) float64 {
	switch n := v.(type) {
	case int64:
		return float64(n)
	case uint64:
		return float64(n)
	case float64:
		return n
	}
	return math.NaN()
}

// toBig returns the exact value of a number.
func toBig(v any) *big.Float {
	switch n := v.(type) {
	case int64:
		return new(big.Float).SetInt64(n)
	case uint64:
		return new(big.Float).SetUint64(n)
	}
	return new(big.Float).SetFloat64(toFloat(v))
}

func equal(r *run, a, b any) bool {
	a, b = r.normalize(a), r.normalize(b)
	if r.err != nil {
		return false
	}
	switch x := a.(type) {
	case nil:
		return b == nil
	case bool:
		return b == any(x)
	case []any:
		y, ok := b.([]any)
		if !ok || len(x) != len(y) {
			return false
		}
		for i := range x {
			if !equal(r, x[i], y[i]) {
				return false
			}
		}
		return true
	case map[string]any:
		y, ok := b.(map[string]any)
		if !ok || len(x) != len(y) {
			return false
		}
		for name, v := range x { // the order does not affect the result
			w, ok := y[name]
			if !r.advance(stepsOf(name)) || !ok || !equal(r, v, w) {
				return false
			}
		}
		return true
	}
	order, ok := compare(a, b)
	return ok && order == 0
}

// contains reports whether the string a contains the substring b, or whether the list a contains
// the element b.
func contains(r *run, a, b any) bool {
	switch x := a.(type) {
	case string:
		y, ok := b.(string)
		return ok && containsText(r, x, y)
	case []any:
		for _, element := range x {
			if r.err != nil {
				return false
			}
			if equal(r, element, b) {
				return true
			}
		}
	}
	return false
}

// containsText is like [strings.Contains], which in the worst case compares the whole part at each
// position. It searches in sections, so that the time limit can end the search.
func containsText(r *run, text, part string) bool {
	const positions = 1024
	for len(text) > positions+len(part) {
		section := text[:positions+len(part)]
		if strings.Contains(section, part) {
			return true
		}
		if !r.advance(stepsOf(section)) {
			return false
		}
		text = text[positions:]
	}
	return strings.Contains(text, part)
}

// member returns a field of a JSON object or an element of a list, or nil if there is none. A
// negative index counts from the end of the list.
func member(r *run, v, property any) any {
	switch x := v.(type) {
	case map[string]any:
		if name, ok := property.(string); ok {
			return r.normalize(x[name])
		}
	case []any:
		i := toFloat(property)
		if i < 0 {
			i += float64(len(x))
		}
		if 0 <= i && i < float64(len(x)) {
			return r.normalize(x[int(i)])
		}
	}
	return nil
}

// arithmetic calculates + - * / and % in floating point. The result is nil if an operand is not a
// number, or if the result is not finite.
func arithmetic(operator string, a, b any) any {
	x, y := toFloat(a), toFloat(b)
	var out float64
	switch operator {
	case "+":
		out = x + y
	case "-":
		out = x - y
	case "*":
		out = x * y
	case "/":
		out = x / y
	case "%":
		out = math.Mod(x, y)
	}
	if math.IsNaN(out) || math.IsInf(out, 0) {
		return nil
	}
	return out
}
