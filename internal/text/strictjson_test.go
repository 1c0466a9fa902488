package text_test

import (
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/text/strictjson"
	"github.com/concord-kv/concord/test/harness/cost"
)

func decode(r *strictjson.Reader) (any, error) {
	switch kind := r.Peek(); kind {
	case '{':
		object := map[string]any{}
		return object, r.Each(func(name string) (err error) {
			object[name], err = decode(r)
			return err
		})
	case '[':
		list := []any{}
		err := r.Each(func(string) error {
			item, err := decode(r)
			list = append(list, item)
			return err
		})
		return list, err
	default:
		text, err := r.Text()
		return map[byte]any{'"': text, '0': json.Number(text), 't': true, 'f': false}[kind], err
	}
}

// FuzzJSONReader compares the accepted texts with the strict mode of jsontext, and the values with
// encoding/json.
func FuzzJSONReader(f *testing.F) {
	for _, seed := range []string{
		``, `1 2`, ` [1e999 ,[],{"a":{"a":null}},"\"", true]`, `{"a":1,"\u0061":2}`, `{"a":1,"A":2}`, `{"\ud800":1}`, `["\ud83d\ude00\\ud800"]`,
		`"\udc00"`, "\"\xff\"", `{"a":`, `[1,]`, strings.Repeat("[", 20_000),
	} {
		f.Add(seed)
	}
	f.Add(strings.Repeat(`{"a":[`, 40) + strings.Repeat("]}", 40))
	f.Add("[" + strings.Repeat(`{"\u0061":5e-324},`, 10_000) + "0]")
	f.Fuzz(func(t *testing.T, input string) {
		defer cost.Linear(len(input)).Start(t)()
		text := []byte(input)
		err := strictjson.Check(text)
		if (err == nil) != jsontext.Value(input).IsValid() || string(text) != input {
			t.Fatalf("%q: got the error %v and the text %q", input, err, text)
		}
		if err != nil {
			return
		}
		var want any
		dec := json.NewDecoder(strings.NewReader(input))
		dec.UseNumber()
		got, err := decode(strictjson.NewReader(text))
		if err := errors.Join(err, dec.Decode(&want)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: got %v, %v; want %v", input, got, err, want)
		}
	})
}
