package httpapi

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/concord-kv/concord/internal/textfile"
	"github.com/concord-kv/concord/kv"
)

const jsonSpace = " \t\r\n"

// ReadJSON reads the request body and passes it to [DecodeJSON].
func (r *Request) ReadJSON(into any) error {
	body, err := r.ReadBody()
	if err != nil {
		return err
	}
	return DecodeJSON(body, into)
}

// DecodeJSON decodes a request body. An empty body is equal to {}. It rejects everything that
// encoding/json would drop or change: unknown fields, repeated names, invalid UTF-8 and unpaired
// surrogates. A [json.RawMessage] other than a string only has to be valid JSON, because it is used as written.
func DecodeJSON(body []byte, into any) error {
	text, err := toUTF8(body)
	if err != nil || len(text) == 0 {
		return invalidBody(err)
	}
	err = json.Unmarshal(text, into)
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && wrong.Field != "" {
		err = fmt.Errorf("the field %s has a JSON value of the wrong type or range: %s", wrong.Field, wrong.Value)
	}
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok && strings.HasSuffix(syntax.Error(), "after top-level value") {
		err = errors.New("unexpected data after the JSON value")
	}
	if err == nil {
		err = (&jsonChecker{text}).value(reflect.TypeOf(into))
	}
	return invalidBody(err)
}

// JSONText returns a request body that can be any JSON value, in UTF-8 and without surrounding white space.
// Like [DecodeJSON], it rejects repeated names, invalid UTF-8 and unpaired surrogates.
func JSONText(body []byte) ([]byte, error) {
	text, err := toUTF8(body)
	switch {
	case err != nil:
	case !json.Valid(text):
		err = errors.New("the text is not valid JSON")
	default:
		err = (&jsonChecker{text}).value(anyType)
	}
	return text, invalidBody(err)
}

func invalidBody(err error) error {
	if err == nil {
		return nil
	}
	return kv.Errorf(kv.InvalidArgument, "invalid request body: %s", strings.TrimPrefix(err.Error(), "json: "))
}

// toUTF8 removes surrounding white space and a byte-order mark. It converts UTF-16 with a byte-order
// mark, which Windows programs write.
func toUTF8(body []byte) (text []byte, err error) {
	text = bytes.TrimPrefix(body, []byte("\uFEFF"))
	if bytes.HasPrefix(body, []byte{0xff, 0xfe}) || bytes.HasPrefix(body, []byte{0xfe, 0xff}) {
		if _, broken := textfile.BrokenUTF16(body); broken {
			return nil, errors.New("the text is not valid UTF-16")
		}
		text, _, err = transform.Bytes(unicode.BOMOverride(transform.Nop), body)
	}
	if !utf8.Valid(text) {
		return nil, errors.New("the text is not valid UTF-8")
	}
	return bytes.Trim(text, jsonSpace), err
}

var (
	anyType         = reflect.TypeFor[any]()
	rawType         = reflect.TypeFor[json.RawMessage]()
	unmarshalerType = reflect.TypeFor[json.Unmarshaler]()
)

// jsonChecker checks the names and strings of valid JSON in one pass. encoding/json limits the nesting
// of valid JSON, and thereby the depth of the recursion.
type jsonChecker struct {
	rest []byte
}

// value checks and consumes the next value, which is decoded into the type t.
func (c *jsonChecker) value(t reflect.Type) (err error) {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch first := c.peek(); {
	case first == '"':
		return checkString(c.quoted())
	case first != '{' && first != '[':
		if end := bytes.IndexAny(c.rest, ",]}"); end >= 0 {
			c.rest = c.rest[end:]
		}
	case t == rawType:
		c.skipNested()
	case first == '{':
		return c.object(t)
	default:
		for c.rest = c.rest[1:]; err == nil && c.more(); {
			err = c.value(elementType(t))
		}
	}
	return err
}

func (c *jsonChecker) object(t reflect.Type) error {
	seen := map[string]struct{}{}
	for c.rest = c.rest[1:]; c.more(); {
		name, err := unquote(c.quoted())
		if err != nil {
			return err
		}
		id, valueType := name, elementType(t)
		if t.Kind() == reflect.Struct {
			id = foldName(name)
			if !reflect.PointerTo(t).Implements(unmarshalerType) { // such a type rejects unknown fields itself
				valueType = fieldsOf(t)[id]
			}
		}
		if valueType == nil {
			return fmt.Errorf("unknown field %q", shorten(name))
		}
		if _, repeated := seen[id]; repeated {
			return fmt.Errorf("an object contains the name %q twice", shorten(name))
		}
		seen[id] = struct{}{}
		if err := c.value(valueType); err != nil {
			return err
		}
	}
	return nil
}

// peek skips white space and separators, and returns the first byte of the next token.
func (c *jsonChecker) peek() byte {
	c.rest = bytes.TrimLeft(c.rest, jsonSpace+",:")
	return c.rest[0]
}

// more reports whether the current array or object has another element. If not, it consumes the closing bracket.
func (c *jsonChecker) more() bool {
	if next := c.peek(); next != ']' && next != '}' {
		return true
	}
	c.rest = c.rest[1:]
	return false
}

// quoted consumes a string, and returns it with its quotes.
func (c *jsonChecker) quoted() (s []byte) {
	end := 1
	for ; c.rest[end] != '"'; end++ {
		if c.rest[end] == '\\' {
			end++
		}
	}
	s, c.rest = c.rest[:end+1], c.rest[end+1:]
	return s
}

// skipNested consumes an array or an object without checking it.
func (c *jsonChecker) skipNested() {
	c.rest = c.rest[1:]
	for depth := 1; depth > 0; {
		switch c.rest[0] {
		case '"':
			c.quoted()
			continue
		case '{', '[':
			depth++
		case '}', ']':
			depth--
		}
		c.rest = c.rest[1:]
	}
}

func checkString(quoted []byte) error {
	if at := textfile.UnpairedSurrogate(quoted); at >= 0 {
		return fmt.Errorf("the escape %s is an unpaired surrogate, which is not a character", quoted[at:at+len(`\ud800`)])
	}
	return nil
}

func unquote(quoted []byte) (s string, err error) {
	if bytes.IndexByte(quoted, '\\') < 0 {
		return string(quoted[1 : len(quoted)-1]), nil
	}
	var decoded string
	err = cmp.Or(checkString(quoted), json.Unmarshal(quoted, &decoded))
	return decoded, err
}

func elementType(t reflect.Type) reflect.Type {
	if k := t.Kind(); k == reflect.Slice || k == reflect.Array || k == reflect.Map {
		return t.Elem()
	}
	return anyType
}

// foldName returns the same text for all names that encoding/json assigns to the same struct field.
func foldName(name string) string { return strings.ToLower(strings.ToUpper(name)) }

// structFields caches the results of fieldsOf.
var structFields sync.Map

// fieldsOf returns the types of the JSON fields of a struct by their folded names.
func fieldsOf(t reflect.Type) map[string]reflect.Type {
	if cached, ok := structFields.Load(t); ok {
		return cached.(map[string]reflect.Type)
	}
	fields := map[string]reflect.Type{}
	for _, f := range reflect.VisibleFields(t) {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.IsExported() && name != "-" && (name != "" || !f.Anonymous) {
			fields[foldName(cmp.Or(name, f.Name))] = f.Type
		}
	}
	structFields.Store(t, fields)
	return fields
}
