package render

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"unicode/utf8"

	"github.com/pelletier/go-toml/v2"
	"go.yaml.in/yaml/v3"

	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/text/strictjson"
	"github.com/concord-kv/concord/internal/text/textfile"
)

func encodingFunctions() template.FuncMap {
	return template.FuncMap{
		"base64Encode": toBase64(base64.StdEncoding), "base64URLEncode": toBase64(base64.URLEncoding),
		"base64Decode": fromBase64(base64.StdEncoding), "base64URLDecode": fromBase64(base64.URLEncoding),
		"parseBool":  parser(strconv.ParseBool),
		"parseInt":   parser(parseInt),
		"parseUint":  parser(func(text string) (uint64, error) { return strconv.ParseUint(text, 10, 64) }),
		"parseFloat": parser(func(text string) (float64, error) { return strconv.ParseFloat(text, 64) }),
		"toYAML":     toYAML, "toTOML": toTOML,
		"toJSON": toJSON("", true), "toJSONPretty": toJSON("  ", true),
		"toUnescapedJSON": toJSON("", false), "toUnescapedJSONPretty": toJSON("  ", false),
	}
}

func toBase64(enc *base64.Encoding) func(string) string {
	return func(text string) string { return enc.EncodeToString([]byte(text)) }
}

func fromBase64(enc *base64.Encoding) func(string) (string, error) {
	return func(text string) (string, error) {
		data, err := enc.DecodeString(text)
		return string(data), err
	}
}

func parseInt(text string) (int64, error) { return strconv.ParseInt(text, 10, 64) }

// parser wraps parse in a function that first trims white space, such as the line end of a file.
// For an empty text, that function returns the zero value.
func parser[T any](parse func(string) (T, error)) func(string) (T, error) {
	return func(text string) (zero T, _ error) {
		text = strings.TrimSpace(text)
		if text == "" {
			return zero, nil
		}
		return parse(text)
	}
}

// decimal is a JSON number that prints in JSON notation, such as 1048576. A plain float64 would
// print this number as 1.048576e+06.
type decimal float64

func (d decimal) String() string {
	text, _ := json.Marshal(float64(d)) // a number from JSON is finite
	return string(text)
}

func (d decimal) MarshalYAML() (any, error) {
	return &yaml.Node{Kind: yaml.ScalarNode, Value: d.String()}, nil
}

// longNumber is a number in JSON that neither a float64 nor an int64 can represent.
type longNumber string

func (n longNumber) MarshalJSON() ([]byte, error) { return []byte(n), nil }

func (n longNumber) MarshalYAML() (any, error) {
	return &yaml.Node{Kind: yaml.ScalarNode, Value: string(n)}, nil
}

func (e *execution) parseJSON(text string) (any, error) {
	data := []byte(textfile.Decode([]byte(text)))
	if len(data) == 0 {
		return map[string]any{}, nil
	}
	if err := strictjson.Unmarshal(data, new(json.RawMessage)); err != nil {
		return nil, err
	}
	return e.jsonValue(strictjson.NewReader(data))
}

func (e *execution) jsonValue(r *strictjson.Reader) (any, error) {
	first := r.Peek()
	switch first {
	case '{':
		object := map[string]any{}
		return object, r.Each(func(name string) (err error) {
			if _, repeated := object[name]; repeated {
				e.warn("parseJSON: an object contains the name %.64q twice; only the last value is used", name)
			}
			object[name], err = e.jsonValue(r)
			return err
		})
	case '[':
		list := []any{}
		err := r.Each(func(string) error {
			item, err := e.jsonValue(r)
			list = append(list, item)
			return err
		})
		return list, err
	}
	switch text, err := r.Text(); first {
	case '"':
		return text, err
	case '0':
		return jsonNumber(text), err
	case 'n':
		return nil, err
	default:
		return first == 't', err
	}
}

// jsonNumber converts a JSON number to the type decimal. If that would lose digits, it returns an
// integer or a longNumber instead.
func jsonNumber(text string) any {
	const precision = 256
	f, err := strconv.ParseFloat(text, 64)
	written, _, _ := big.ParseFloat(text, 10, precision, big.ToNearestEven)
	printed, _, _ := big.ParseFloat(decimal(f).String(), 10, precision, big.ToNearestEven)
	if err == nil && written != nil && written.Cmp(printed) == 0 {
		return decimal(f)
	}
	if n, err := parseInt(text); err == nil {
		return n
	}
	return longNumber(text)
}

func (e *execution) parseYAML(text string) (value any, _ error) {
	documents, warnings, err := configfile.ReadYAML(textfile.Decode([]byte(text)))
	if err != nil || len(documents) == 0 {
		return map[string]any{}, err
	}
	if slices.ContainsFunc(documents[1:], func(d *yaml.Node) bool { return d.Content[0].ShortTag() != "!!null" }) {
		return nil, errors.New("the YAML has several documents; store each of them in its own key")
	}
	for _, warning := range warnings {
		e.warn("parseYAML: %s", warning)
	}
	useYAML11(documents[0])
	err = documents[0].Decode(&value)
	return value, err
}

// yamlTrue and yamlFalse match unquoted words that are booleans in YAML 1.1
// (yaml.org/type/bool.html). consul-template uses that version of YAML.
var (
	yamlTrue    = regexp.MustCompile(`^(y|Y|yes|Yes|YES|on|On|ON)$`)
	yamlFalse   = regexp.MustCompile(`^(n|N|no|No|NO|off|Off|OFF)$`)
	longInteger = regexp.MustCompile(`^[-+]?[0-9]{19,}$`)
)

// useYAML11 gives the values in n the types that they have in YAML 1.1. Dates, and integers with
// more than 64 bits, remain text.
func useYAML11(n *yaml.Node) {
	for i, child := range n.Content {
		if n.Kind != yaml.MappingNode || i%2 == 1 {
			useYAML11(child)
		}
	}
	switch {
	case n.Kind != yaml.ScalarNode || n.Style != 0:
	case yamlTrue.MatchString(n.Value), yamlFalse.MatchString(n.Value):
		n.Tag, n.Value = "!!bool", strconv.FormatBool(yamlTrue.MatchString(n.Value))
	case n.Tag == "!!timestamp", n.Tag == "!!float" && longInteger.MatchString(n.Value):
		n.Tag = "!!str"
	}
}

func toJSON(indent string, escapeHTML bool) func(any) (string, error) {
	return func(value any) (string, error) {
		var b strings.Builder
		enc := json.NewEncoder(&b)
		enc.SetIndent("", indent)
		enc.SetEscapeHTML(escapeHTML)
		err := checkEncodable(reflect.ValueOf(value), 0, configfile.JSON)
		if err == nil {
			err = enc.Encode(value)
		}
		return strings.TrimSuffix(b.String(), "\n"), err
	}
}

// toYAML omits the last line end.
func toYAML(value any) (string, error) {
	if err := checkEncodable(reflect.ValueOf(value), 0, configfile.YAML); err != nil {
		return "", err
	}
	var b strings.Builder
	enc := yaml.NewEncoder(&b)
	enc.SetIndent(2)
	enc.CompactSeqIndent()
	err := errors.Join(enc.Encode(quoteTexts(value)), enc.Close())
	return strings.TrimSuffix(b.String(), "\n"), err
}

// quotedText is a string that is always written in double quotes when it is encoded as YAML.
type quotedText string

func (t quotedText) MarshalYAML() (any, error) {
	return &yaml.Node{Kind: yaml.ScalarNode, Style: yaml.DoubleQuotedStyle, Value: string(t)}, nil
}

// quoteTexts returns a copy of value that is safe to encode as YAML. Strings that YAML would
// misread without quotes become [quotedText]. These are "<<", "=", multi-line strings with leading
// white space, and strings with a Unicode line break such as U+2028.
func quoteTexts(value any) any {
	if p, ok := value.(*pair); ok && p != nil {
		return struct {
			Path, Key, Value         any
			CreateIndex, ModifyIndex uint64
			consulPair               `yaml:",inline"`
		}{quoteTexts(p.Path), quoteTexts(p.Key), quoteTexts(p.Value), p.CreateIndex, p.ModifyIndex, p.consulPair}
	}
	switch v := reflect.ValueOf(value); v.Kind() {
	case reflect.String:
		text := v.String()
		indented := strings.Contains(text, "\n") && strings.ContainsAny(text[:1], " \t\n")
		if utf8.ValidString(text) && (indented || text == "<<" || text == "=" || strings.ContainsAny(text, "\u0085\u2028\u2029")) {
			return quotedText(text)
		}
	case reflect.Slice:
		items := make([]any, v.Len())
		for i := range items {
			items[i] = quoteTexts(v.Index(i).Interface())
		}
		return items
	case reflect.Map:
		items := make(map[any]any, v.Len())
		for name, item := range v.Seq2() { // the order has no effect
			items[quoteTexts(name.Interface())] = quoteTexts(item.Interface())
		}
		return items
	}
	return value
}

func toTOML(value any) (string, error) {
	if err := checkEncodable(reflect.ValueOf(value), 0, configfile.TOML); err != nil {
		return "", err
	}
	data, err := toml.Marshal(value)
	return string(bytes.TrimSpace(data)), err
}

const maxDepth = 10_000

var errDeep = errors.New("the value contains itself, or has more than 10,000 levels")

// checkEncodable returns an error if the format cannot represent a string or a number in v exactly.
// It also rejects very deep nesting, because encoding a cyclic value would never finish.
func checkEncodable(v reflect.Value, depth int, format configfile.Format) (err error) {
	if depth > maxDepth {
		return errDeep
	}
	check := func(part reflect.Value) {
		if err == nil {
			err = checkEncodable(part, depth+1, format)
		}
	}
	switch v.Kind() {
	case reflect.String:
		if format == configfile.TOML && v.Type() == reflect.TypeFor[longNumber]() {
			return fmt.Errorf("TOML cannot represent the number %.40s exactly; write it in quotes", v.String())
		}
		if format != configfile.YAML && !utf8.ValidString(v.String()) {
			return errors.New("a name or value is not in UTF-8; use base64Encode or toYAML")
		}
	case reflect.Interface, reflect.Pointer:
		return checkEncodable(v.Elem(), depth, format)
	case reflect.Map, reflect.Slice:
		for name, item := range v.Seq2() {
			check(name)
			check(item)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			check(v.Field(i))
		}
	}
	return err
}
