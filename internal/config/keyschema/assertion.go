package keyschema

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"math/big"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"

	"github.com/google/jsonschema-go/jsonschema"
)

// assertion is a keyword without subschemas.
type assertion struct {
	keyword, expected string
	accepts           func(*budget, *value) bool
	// onlyFor is the JSON type that this schema keyword checks, for example "number" for the
	// keyword "minimum". "" means all types.
	onlyFor string
	// types is set for the JSON Schema keywords "enum" and "const". It contains the JSON types of
	// the values that the keyword allows.
	types map[string]bool
}

var typeNames = map[string]string{
	"string": "text", "integer": "an integer", "number": "a number", "boolean": "true or false",
	"null": "an empty value (null)", "array": "a list in JSON", "object": "a map",
}

func (t *visit) checkValue() {
	actual := t.v.jsonType()
	n, isNumber := t.v.number()
	if integer := isNumber && n == math.Trunc(n) && !t.v.notInteger && t.n.allows("integer"); !integer && !t.n.allows(actual) {
		t.fail("type", t.n.expectedType)
	}
	for _, a := range t.n.assertions {
		v := t.v
		// If the schema specifies no type, treat text such as "42" as a number for rules like
		// "minimum". These rules ignore strings, so they would otherwise never fail.
		if a.onlyFor == "number" && t.n.types == nil && v.asNumber != nil {
			v = v.asNumber
		}
		if t.failed() || a.onlyFor != "" && a.onlyFor != v.jsonType() {
			continue
		}
		t.certain = t.certain && t.v.hasData()
		if !a.accepts(&t.budget, v) {
			t.fail(a.keyword, a.expected)
			t.failures[len(t.failures)-1].otherType = a.types != nil && !a.types[actual]
		}
	}
}

func (c *compiler) types(n *node, v *value) {
	if name, ok := v.data.(string); ok {
		n.types = []string{name}
	} else {
		n.types = slices.Compact(slices.Sorted(slices.Values(c.texts(v))))
	}
	var names []string
	for _, name := range n.types {
		names = append(names, typeNames[name])
	}
	c.expect(len(names) > 0 && !slices.Contains(names, ""), v, "string, integer, number, boolean, null, array or object")
	n.expectedType = strings.Join(names, " or ")
}

// assertion compiles a JSON Schema keyword, such as "minimum" or "enum", and adds its check to the
// subschema n. It ignores unknown keywords.
func (c *compiler) assertion(n *node, v *value) {
	add := func(onlyFor, expected string, accepts func(*budget, *value) bool) {
		var text strings.Builder
		encoder := json.NewEncoder(&text)
		encoder.SetEscapeHTML(false)
		_ = encoder.Encode(v.data) // the data was JSON before
		expected = strings.Replace(expected, "%s", shorten(strings.TrimSpace(text.String())), 1)
		n.assertions = append(n.assertions, assertion{v.name, expected, accepts, onlyFor, listedTypes(v)})
	}
	if v.name == "const" || v.name == "enum" {
		c.schema.selectors[v.parent.name] = true
	}
	switch currentKeyword(v) {
	case "const":
		add("", "%s", c.enum(v, []*value{v}))
	case "enum":
		add("", "one of %s", c.enum(v, c.list(v)))
	case "minimum":
		add("number", "at least %s", c.bound(v, func(n, bound float64) bool { return n >= bound }))
	case "maximum":
		add("number", "at most %s", c.bound(v, func(n, bound float64) bool { return n <= bound }))
	case "exclusiveMinimum":
		add("number", "more than %s", c.bound(v, func(n, bound float64) bool { return n > bound }))
	case "exclusiveMaximum":
		add("number", "less than %s", c.bound(v, func(n, bound float64) bool { return n < bound }))
	case "multipleOf":
		c.expect(c.number(v) > 0, v, "a number above 0")
		add("number", "a multiple of %s", multipleOf(v))
	case "minLength":
		add("string", "text with a length of at least %s", c.library(v, &jsonschema.Schema{MinLength: new(c.count(v))}))
	case "maxLength":
		add("string", "text with a length of at most %s", c.library(v, &jsonschema.Schema{MaxLength: new(c.count(v))}))
	case "pattern":
		p := c.pattern(v, c.text(v))
		add("string", "text that matches %s", func(b *budget, v *value) bool { return p.matches(b, v.data.(string)) })
	case "format":
		if matches := c.format(v); matches != nil {
			add("string", "text in the format %s", func(b *budget, v *value) bool { return b.spend(8*v.cost) && matches(v.data.(string)) })
		}
	case "minItems":
		add("array", "a list with a length of at least %s", c.library(v, &jsonschema.Schema{MinItems: new(c.count(v))}))
	case "maxItems":
		add("array", "a list with a length of at most %s", c.library(v, &jsonschema.Schema{MaxItems: new(c.count(v))}))
	case "uniqueItems":
		c.expect(v.jsonType() == "boolean", v, "true or false")
		add("array", "a list without repeated items", c.library(v, &jsonschema.Schema{UniqueItems: v.data == true}))
	}
}

func listedTypes(keyword *value) (types map[string]bool) {
	switch keyword.name {
	case "const":
		types = map[string]bool{keyword.jsonType(): true}
	case "enum":
		types = map[string]bool{}
		for _, member := range keyword.children {
			types[member.jsonType()] = true
		}
	}
	return types
}

// currentKeyword translates a keyword of JSON Schema draft 4 to its modern name. It returns "" if
// the keyword should be ignored.
func currentKeyword(v *value) string {
	switch v.name {
	case "minimum", "maximum":
		// Draft 4 writes {"minimum": 1, "exclusiveMinimum": true} for today's {"exclusiveMinimum":
		// 1}.
		if flag := v.parent.byName["exclusiveM"+v.name[1:]]; flag != nil && flag.data == true {
			return flag.name
		}
	case "exclusiveMinimum", "exclusiveMaximum":
		if v.jsonType() == "boolean" {
			return ""
		}
	}
	return v.name
}

// assertionSteps is the cost of compiling an assertion.
const assertionSteps = 30

// bound returns the check for a keyword such as "minimum". Both numbers are rounded to a float64.
// The library would convert them to fractions, which is slow for large exponents.
func (c *compiler) bound(keyword *value, within func(n, bound float64) bool) func(*budget, *value) bool {
	c.spend(assertionSteps)
	bound, cost := c.number(keyword), keyword.cost
	return func(b *budget, v *value) bool {
		n, _ := v.number()
		return b.spend(2*(cost+v.cost)) && within(n, bound)
	}
}

// library returns a function that validates a value against a single keyword with the JSON Schema
// library. The function drops the library's error messages, because they contain the value.
func (c *compiler) library(keyword *value, schema *jsonschema.Schema) func(*budget, *value) bool {
	c.spend(assertionSteps)
	resolved, err := schema.Resolve(nil)
	if err != nil {
		c.fail(keyword, "%v", err)
	}
	cost := keyword.cost
	return func(b *budget, v *value) bool {
		return b.spend(2*(cost+v.cost)) && resolved.Validate(v.data) == nil
	}
}

func (c *compiler) enum(keyword *value, members []*value) func(*budget, *value) bool {
	data, hasMap := []any{}, false
	for _, member := range members {
		data, hasMap = append(data, member.data), hasMap || member.jsonType() == "object"
	}
	c.spend(assertionSteps)
	cost := keyword.cost
	return func(b *budget, v *value) bool {
		if !v.hasData() {
			return hasMap
		}
		return b.spend(2*(cost+v.cost)) && slices.ContainsFunc(data, func(member any) bool { return equalData(member, v.data) })
	}
}

// equalData compares two JSON values. Numbers are compared exactly, whatever their types are.
func equalData(a, b any) bool {
	switch a := a.(type) {
	case []any:
		b, ok := b.([]any)
		return ok && slices.EqualFunc(a, b, equalData)
	case map[string]any:
		b, ok := b.(map[string]any)
		return ok && maps.EqualFunc(a, b, equalData)
	}
	return asInteger(a) == asInteger(b)
}

// asInteger converts a float64 to an int64 if that is exact, and returns other data unchanged.
func asInteger(data any) any {
	if n, ok := data.(float64); ok && n == math.Trunc(n) && -1<<63 <= n && n < 1<<63 {
		return int64(n)
	}
	return data
}

// multipleOf returns the check for the keyword "multipleOf". It uses decimal arithmetic, because in
// the library's binary floating point, 0.3 is not a multiple of 0.1.
func multipleOf(keyword *value) func(*budget, *value) bool {
	divisor := fmt.Sprint(keyword.data)
	return func(b *budget, v *value) bool {
		x, _ := new(big.Rat).SetString(fmt.Sprint(v.data))
		y, _ := new(big.Rat).SetString(divisor)
		bits := x.Num().BitLen() + x.Denom().BitLen() + y.Num().BitLen() + y.Denom().BitLen()
		return b.spend(max(10, bits/16)) && x.Quo(x, y).IsInt()
	}
}

const maxPatternBytes = 8192

// pattern is a compiled regular expression. pattern.size estimates the number of instructions in
// the compiled form.
type pattern struct {
	regexp *regexp.Regexp
	size   int
}

func (p pattern) matches(b *budget, text string) bool {
	steps := 1 + int64(p.size)*int64(1+len(text))/bytesPerStep
	return b.spend(int(min(steps, unlimited))) && p.regexp.MatchString(text)
}

func (c *compiler) pattern(at *value, source string) pattern {
	if len(source) > maxPatternBytes {
		c.fail(at, "the pattern is longer than %d bytes", maxPatternBytes)
	}
	p, ok := c.patterns[source]
	if ok || c.err != nil {
		return p
	}
	translated, steps := translatePattern(source)
	if !c.spend(steps) {
		return p
	}
	tree, err := syntax.Parse(translated, syntax.Perl)
	if err == nil {
		p.size = patternSize(tree)
		if c.spend(2 * p.size) {
			p.regexp, err = regexp.Compile(translated)
		}
	}
	if err != nil {
		c.fail(at, "%s; patterns have the syntax of RE2, without lookahead, lookbehind and backreferences", shorten(err.Error()))
	}
	c.patterns[source] = p
	return p
}

// translatePattern converts JavaScript's \uXXXX escapes in a regular expression to Go's syntax, and
// estimates the cost of parsing the result.
func translatePattern(source string) (_ string, steps int) {
	var out strings.Builder
	ignoresCase := false
	for rest := source; rest != ""; {
		part, size := rest[:1], 1
		switch {
		case strings.HasPrefix(rest, `\u`) && len(rest) >= 6:
			part, size = `\x{`+rest[2:6]+"}", 6
		case part == `\` && len(rest) >= 2:
			part, size = rest[:2], 2
		case strings.HasPrefix(rest, "(?"):
			ignoresCase = ignoresCase || strings.HasPrefix(strings.TrimLeft(rest[2:], "msU"), "i")
		case ignoresCase && part == "-" && len(rest) > 1 && (rest[1] == '\\' || rest[1] > '~'):
			steps += 20_000 // the parser visits each character of the range
		}
		if strings.EqualFold(part, `\p`) {
			steps += 500 // the parser copies a Unicode table
		}
		out.WriteString(part)
		rest = rest[size:]
	}
	return out.String(), steps + len(source)
}

func patternSize(tree *syntax.Regexp) int {
	size := 1
	if tree.Op == syntax.OpLiteral {
		size = len(tree.Rune)
	}
	for _, sub := range tree.Sub {
		size += patternSize(sub)
	}
	return size * max(1, tree.Min, tree.Max)
}
