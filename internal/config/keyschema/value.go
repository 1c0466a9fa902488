package keyschema

import (
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// kind states how much is known about a value.
type kind uint8

const (
	exact    kind = iota // a JSON value
	unknown              // any value
	absent               // a deleted key
	someKeys             // a map that can have more names than its children
	allKeys              // a map of keys that has no more names than its children
)

// value is a part of a document.
type value struct {
	// asNumber is the text of the key parsed as a number, or nil if the text is not a number.
	asNumber *value
	kind     kind
	// notInteger is set for a number such as 1e3 or 1.0 in a strict schema, because programs do not parse it as an integer.
	notInteger bool
	// selects is true for a map that [checker.selectorsOf] has created. Such a map contains only the keys, such as "kind", whose values can
	// select an alternative of a keyword like "oneOf".
	selects bool
	// declared is set when a check finds the name of this value in the keyword "properties" or "required".
	declared bool
	// describedAsMap is set when this value is checked against a subschema that has the type "object", or a keyword for maps such as
	// "properties". hasMapRules is set only if the subschema has such a keyword.
	describedAsMap, hasMapRules bool
	name                        string
	parent                      *value
	children                    []*value
	byName                      map[string]*value
	// data is the value in the form that the JSON Schema library expects, if the value is known. cost is the number of steps that reading
	// it charges to the budget of the check.
	data any
	cost int
}

func scalar(data any) *value {
	text, _ := data.(string)
	return &value{data: data, cost: 1 + len(text)/bytesPerStep}
}

func (v *value) add(name string, child *value) {
	if v.byName == nil {
		v.byName = map[string]*value{}
	}
	child.name, child.parent = name, v
	v.children, v.byName[name] = append(v.children, child), child
}

func (v *value) hasData() bool { return v.kind == exact || v.data != nil }

func (v *value) path() (names []string) {
	for ; v.parent != nil; v = v.parent {
		names = append(names, v.name)
	}
	slices.Reverse(names)
	return names
}

// key returns the value of the key that contains v. If v is nested in the JSON value of a key, this is the whole JSON value.
// Otherwise it is v itself.
func (v *value) key() *value {
	for v.parent != nil && v.parent.kind == exact {
		v = v.parent
	}
	return v
}

func (v *value) number() (float64, bool) {
	if n, ok := v.data.(int64); ok {
		return float64(n), true
	}
	n, ok := v.data.(float64)
	return n, ok
}

func (v *value) jsonType() string {
	switch v.data.(type) {
	case string:
		return "string"
	case bool:
		return "boolean"
	case []any:
		return "array"
	case int64, float64:
		return "number"
	}
	if v.kind == exact && v.data == nil {
		return "null"
	}
	return "object"
}

// readings yields each value that the text of a key can stand for in the original file. For example, the text 1 can be a string or a
// number.
func (b *budget) readings(text string) iter.Seq[*value] {
	return func(yield func(*value) bool) {
		plain := scalar(text)
		if n, ok := decimal(strings.TrimRight(text, "\r\n")); ok {
			plain.asNumber = scalar(n)
		}
		if !yield(plain) {
			return
		}
		if start := strings.TrimSpace(text); strings.HasPrefix(start, "[") || strings.HasPrefix(start, "{") {
			if v, err := b.parse(text); err == nil {
				yield(v)
			}
			return
		}
		for _, data := range literals(strings.TrimRight(text, "\r\n")) {
			if !yield(scalar(data)) {
				return
			}
		}
	}
}

// literals returns the meanings of a text without quotes in YAML, JSON and TOML, except strings.
func literals(text string) (out []any) {
	switch text {
	case "", "null":
		return []any{nil}
	case "true", "True", "TRUE":
		return []any{true}
	case "false", "False", "FALSE":
		return []any{false}
	}
	if !strings.Contains("+-.0123456789", text[:1]) {
		return nil
	}
	text = strings.ReplaceAll(text, "_", "")
	if n, ok := decimal(text); ok {
		out = append(out, n)
	}
	// 0644 is decimal in YAML 1.2 and octal in YAML 1.1.
	if n, err := strconv.ParseInt(text, 0, 64); err == nil {
		out = append(out, n)
	} else if n, err := strconv.ParseUint(text, 0, 64); err == nil {
		out = append(out, float64(n))
	}
	return slices.Compact(out)
}

// decimal parses a decimal number. It returns an int64 or the nearest finite float64, so that a large exponent cannot make later checks
// expensive.
func decimal(text string) (any, bool) {
	if strings.Trim(text, "+-.0123456789eE") != "" {
		return nil, false
	}
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return n, true
	}
	n, err := strconv.ParseFloat(text, 64)
	return max(-math.MaxFloat64, min(n, math.MaxFloat64)), !errors.Is(err, strconv.ErrSyntax)
}

var errTooComplex = errors.New("the schema is too complex; use fewer levels, rules or patterns")

func (b *budget) parse(text string) (*value, error) {
	if !b.spend(len(text) / bytesPerStep) {
		return nil, errTooComplex
	}
	if !utf8.ValidString(text) {
		return nil, errors.New("invalid JSON: the text is not UTF-8")
	}
	if err := json.Unmarshal([]byte(text), new(json.RawMessage)); err != nil {
		return nil, fmt.Errorf("invalid JSON: %w", err)
	}
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	return b.decode(decoder, 0)
}

func (b *budget) decode(decoder *json.Decoder, level int) (*value, error) {
	if level > maxLevels || !b.spend(4) {
		b.exhaust()
		return nil, errTooComplex
	}
	token, err := decoder.Token()
	if n, ok := token.(json.Number); ok {
		token, _ = decimal(string(n))
	}
	v := scalar(token)
	switch token {
	case json.Delim('['):
		err = b.decodeList(decoder, v, level)
	case json.Delim('{'):
		err = b.decodeMap(decoder, v, level)
	}
	for _, child := range v.children {
		v.cost += child.cost + len(child.name)/bytesPerStep
	}
	return v, err
}

func (b *budget) decodeList(decoder *json.Decoder, v *value, level int) error {
	data := []any{}
	for decoder.More() {
		child, err := b.decode(decoder, level+1)
		if err != nil {
			return err
		}
		child.name, child.parent = strconv.Itoa(len(data)), v
		v.children, data = append(v.children, child), append(data, child.data)
	}
	v.data = data
	_, err := decoder.Token()
	return err
}

func (b *budget) decodeMap(decoder *json.Decoder, v *value, level int) error {
	data := map[string]any{}
	for decoder.More() {
		token, err := decoder.Token()
		if err != nil {
			return err
		}
		name, _ := token.(string)
		if v.byName[name] != nil {
			return fmt.Errorf("a JSON object contains the name %q twice", shorten(name))
		}
		child, err := b.decode(decoder, level+1)
		if err != nil {
			return err
		}
		v.add(name, child)
		data[name] = child.data
	}
	v.data = data
	_, err := decoder.Token()
	return err
}
