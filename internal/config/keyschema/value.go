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

	"github.com/concord-kv/concord/internal/text/deepjson"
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
	// asNumber is this value's text parsed as a number, or nil if the text is not a number.
	asNumber *value
	// other is the second reading of a key whose type is a guess, or nil; see guess.go.
	other *value
	kind  kind
	// notInteger is true if the number must not match the schema type "integer". With
	// [kv.Schema.Strict], this applies to numbers written like 1e3 or 1.0, which applications
	// cannot parse as integers.
	notInteger bool
	// The field selects is true for an object that holds only the properties that select an
	// alternative in the schema. For example, {"kind": "postgres"} can select one branch of a
	// "oneOf". See [checker.selectorsOf].
	selects bool
	// declared is true if this value is a field of an object, and the schema lists the field under
	// "properties" or "required". It is set during validation.
	declared bool
	// describedAsMap is true if the schema treats this value as a map. hasMapRules is true if the
	// schema also has rules for the map's content, such as "properties".
	describedAsMap, hasMapRules bool
	name                        string
	parent                      *value
	children                    []*value
	byName                      map[string]*value
	// This is the value in the form that the JSON Schema library uses, if it is known.
	data any
	// cost is the number of steps that a validation is charged for reading this value. A validation
	// may take only a limited number of steps.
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

// key returns the complete value of the store key to which v belongs. For example, if a key stores
// {"a": 1} and v is the number 1, the result is the whole object.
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

// readings yields the possible typed values of a stored text. For example, the text 1 can be the
// string "1" or the number 1.
func (b *budget) readings(text string) iter.Seq[*value] {
	return func(yield func(*value) bool) {
		if !yield(plainText(text)) {
			return
		}
		if containerLike(text) != nil {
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

func plainText(text string) *value {
	plain := scalar(text)
	if n, ok := decimal(strings.TrimRight(text, "\r\n")); ok {
		plain.asNumber = scalar(n)
	}
	return plain
}

// containerLike returns an empty list or map if text starts like one in JSON, and otherwise nil.
func containerLike(text string) *value {
	switch start := strings.TrimSpace(text); {
	case strings.HasPrefix(start, "["):
		return scalar([]any{})
	case strings.HasPrefix(start, "{"):
		return scalar(map[string]any{})
	}
	return nil
}

// literals parses an unquoted YAML, JSON or TOML value as null, a boolean or a number. There can be
// several results: 0644 can be decimal or octal.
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
	// Also try the base that the number's prefix indicates. For example, 0644 is decimal in YAML
	// 1.2, but octal in YAML 1.1.
	if n, err := strconv.ParseInt(text, 0, 64); err == nil {
		out = append(out, n)
	} else if n, err := strconv.ParseUint(text, 0, 64); err == nil {
		out = append(out, float64(n))
	}
	return slices.Compact(out)
}

// decimal parses a decimal number. It returns an int64 or the nearest finite float64, so that a
// large exponent cannot make later checks expensive.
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
	if err := deepjson.Unmarshal([]byte(text), new(json.RawMessage)); err != nil {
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
