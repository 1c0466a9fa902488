package deepjson

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"
)

func nested(depth int) []byte { return []byte(strings.Repeat("[", depth) + strings.Repeat("]", depth)) }

func TestIsDeep(t *testing.T) {
	wide := []byte("[" + strings.Repeat(`{"a":"[[["},`, 1000) + "1]")
	if IsDeep(wide) || IsDeep(nested(MaxDepth)) || !IsDeep(nested(MaxDepth+1)) {
		t.Error("only more than MaxDepth open brackets must count as deep")
	}
}

// message has each kind of target.
type message struct {
	Raw     json.RawMessage
	Pointer *json.RawMessage
	Map     map[string]json.RawMessage
	Any     any
	Time    time.Time
	Text    string
	Parts   []struct{ Raw json.RawMessage }
}

func FuzzAgreesWithEncodingJSON(f *testing.F) {
	for _, text := range []string{
		`@`, ` @ `, `@ x`, `@@`, `[@,]`, `[@`, `{"a":@,"a":"\xff"}`, `{"raw": @ ,"text":"a","unknown":@}`,
		`{"pointer":[1,@],"map":{"a":@,"b":null,"c":"d"}}`, `{"any":{"a":@},"time":"2027-01-08T00:00:00Z"}`,
		`{"text":@,"raw":null,"pointer":null,"any":null,"time":null}`, `{"time":@}`, `{"parts":[{"raw":@},@,{"raw":@}]}`,
	} {
		for _, depth := range []uint8{MaxDepth/2 - 1, MaxDepth / 2, MaxDepth} {
			f.Add(text, `"]"`, depth)
			f.Add(text, `x`, depth)
		}
	}
	f.Fuzz(func(t *testing.T, outer, inner string, depth uint8) {
		deep := strings.Repeat(`{"a":[`, int(depth)) + inner + strings.Repeat("]}", int(depth))
		text := []byte(strings.Replace(outer, "@", deep, 4))
		isValid := json.Valid(text)
		if Valid(text) != isValid {
			t.Errorf("Valid is %t", !isValid)
		}
		var got, want message
		err, wantErr := Unmarshal(text, &got), json.Unmarshal(text, &want)
		if (err == nil) != (wantErr == nil) {
			t.Errorf("got the error %v, want %v", err, wantErr)
		}
		if err == nil && !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}

func TestErrorOfDeepValueNamesTheField(t *testing.T) {
	err := Unmarshal([]byte(`{"Text":`+string(nested(1000))+"}"), new(message))
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); !ok || wrong.Field != "Text" {
		t.Errorf("got the error %v, want one for the type of the field Text", err)
	}
}

func TestLimitOfEncodingJSON(t *testing.T) {
	for _, text := range [][]byte{nested(10_000), nested(10_001)} {
		err := Unmarshal(text, new(json.RawMessage))
		if want := json.Valid(text); Valid(text) != want || (err == nil) != want {
			t.Errorf("%d levels: got the error %v, but json.Valid is %t", len(text)/2, err, want)
		}
	}
}

func TestIsDeepJWT(t *testing.T) {
	encode := base64.RawURLEncoding.EncodeToString
	flat, deep := encode(nested(MaxDepth)), encode(nested(MaxDepth+1))
	for token, want := range map[string]bool{
		"":                          false,
		flat + "." + flat + ".a":    false,
		deep + "." + flat + ".a":    true,
		flat + "." + deep + ".a":    true,
		flat + ".\n" + deep + "=.a": true,
	} {
		if got := IsDeepJWT(token); got != want {
			t.Errorf("%.20q of %d bytes: got %t, want %t", token, len(token), got, want)
		}
	}
}
