package httpapi

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/cost"
)

func TestDecodeJSON(t *testing.T) {
	for _, c := range []struct {
		into       any
		body, want string
	}{
		{new(wire.Transaction), " \n", ""},
		{new(wire.Transaction), ` { "If" : [ ] , "then" : [ {"put":"a\\","value":1} , {"put":"\ud83d\ude00\\ud800","value":null} ] } `, ""},
		{new(wire.Transaction), `{"then":[{"put":"a","value":{"a":"]\ud800","a":[{}]}}],"else":[]}`, ""}, // stored as written
		{new(wire.Transaction), `{"then":[{"put":"a","value":{}}],"then":[]}`, "twice"},
		{new(wire.Transaction), `{"if":[],"IF":[]}`, "twice"},
		{new(wire.Transaction), `{"if":[],"\u0069f":[]}`, "twice"},
		{new(wire.Transaction), `{"else":[],"el\u017fe":[]}`, "twice"},
		{new(wire.Transaction), `{"if":[{"key":"a","\u212aey":"b"}]}`, "twice"},
		{new(wire.Transaction), `{"then":[{"put":"a","value":"a\ud800"}]}`, "surrogate"},
		{new(wire.Transaction), `{"then":[{"put":"\udc00\ud800"}]}`, "surrogate"},
		{new(wire.Transaction), `{"then":[{"puts":"a"}]}`, `unknown field "puts"`},
		{new(wire.Transaction), `{"_":{}}`, `unknown field "_"`},
		{new(wire.Transaction), `{} {}`, "unexpected data"},
		{new(service.Instance), `{"meta":{"a":"1","A":"2"},"check":{"url":"tcp","up_after":1}}`, ""},
		{new(service.Instance), `{"meta":{"a":"1","a":"2"}}`, "twice"},
		{new(service.Instance), `{"meta":{"\ud800":"1"}}`, "surrogate"},
		{new(service.Instance), `{"check":{"url":"tcp","URL":"grpc"}}`, "twice"},
		{new(service.Instance), "{\"id\":\"\xff\"}", "UTF-8"},
		{new(string), "\xff\xfe\"\x00a\x00\"\x00", ""},
		{new(string), "\xff\xfe\"\x00\x00\xd8\"\x00", "UTF-16"},
	} {
		err := DecodeJSON([]byte(c.body), c.into)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: got the error %v, want %q", c.body, err, c.want)
		}
	}
}

// FuzzJSONText checks that the checker handles all valid JSON, and that only valid JSON is
// accepted.
func FuzzJSONText(f *testing.F) {
	for _, seed := range []string{`1`, `"\\"`, `[1 ,[],{"a":{"a":null}},"\""]`, `{"":[true],"b":-1e3}`, strings.Repeat("[", 20_000)} {
		f.Add(seed)
	}
	f.Add(strings.Repeat(`{"a":[`, 4000) + strings.Repeat("]}", 4000))
	f.Add("[" + strings.Repeat(`{"\u0061":5e-324},`, 10_000) + "0]")
	f.Fuzz(func(t *testing.T, body string) {
		defer cost.Linear(len(body)).Start(t)()
		text, err := JSONText([]byte(body))
		if err == nil && !json.Valid(text) {
			t.Errorf("%q was accepted as %q", body, text)
		}
		if err == nil && DecodeJSON([]byte(body), new(json.RawMessage)) != nil {
			t.Errorf("only JSONText accepts %q", body)
		}
	})
}

func TestAcceptsEvents(t *testing.T) {
	for accept, want := range map[string]bool{
		"text/event-stream": true, "*/*, Text/Event-Stream; q=0.1": true, "*/*": false, "text/event-stream;q=0": false,
	} {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
		r.Header.Set("Accept", accept)
		if AcceptsEvents(r) != want {
			t.Errorf("%s: got %t, want %t", accept, !want, want)
		}
	}
}
