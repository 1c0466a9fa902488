package keysapi_test

import (
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"strings"
	"testing"

	"github.com/concord-kv/concord/kv"
)

// longText needs escapes in JSON, and has characters of several bytes at the end of each part of a
// response.
func longText() string { return strings.Repeat("é€\x00\"\n", 30_001) }

// TestLongValues checks that values are not changed if a response is sent in parts.
func TestLongValues(t *testing.T) {
	m := start(t)
	text, binary := longText(), strings.Repeat("\xff\x00", 50_002)
	changes := m.watch("?key=text&prev", "")
	defer changes.Close()
	for _, put := range [][2]string{{"binary", binary}, {"text", text}, {"text", text + "2"}} {
		if _, err := kv.Put(t.Context(), m.node, put[0], put[1]); err != nil {
			t.Fatal(err)
		}
	}
	initial := m.watch("?key=text&initial", "")
	defer initial.Close()
	initial.expect(t, "put text="+text+"2")
	changes.expect(t, "put text="+text, "put text="+text+"2 ("+text+")")
	if initial.lastID != m.position("4") || changes.lastID != m.position("4") {
		t.Errorf("the last IDs are %q and %q, want 4", initial.lastID, changes.lastID)
	}
	resp := m.send("GET /v1/keys/text", "Accept: application/json", "")
	defer resp.Body.Close()
	var one struct{ Key, Value string }
	if err := json.NewDecoder(resp.Body).Decode(&one); err != nil || one.Key != "text" || one.Value != text+"2" {
		t.Errorf("got the key %q with %d bytes (%v), want its complete value", one.Key, len(one.Value), err)
	}
	type keys []struct {
		Key, Value string
		Binary     []byte `json:"value_base64"`
	}
	for request, body := range map[string]string{"GET /v1/keys": "", "POST /v1/txn": `{"then":[{"get":"binary"},{"get":"text"}]}`} {
		var got struct {
			Keys    keys
			Results []struct{ Keys keys }
		}
		resp := m.send(request, "", body)
		err := json.NewDecoder(resp.Body).Decode(&got)
		_ = resp.Body.Close()
		for _, r := range got.Results {
			got.Keys = append(got.Keys, r.Keys...)
		}
		if k := got.Keys; err != nil || len(k) != 2 || k[0].Key != "binary" || string(k[0].Binary) != binary || k[1].Value != text+"2" {
			t.Errorf("%s: got %d keys (%v), want two keys with their values", request, len(k), err)
		}
	}
}

// TestExtremeRequests sends the highest numbers.
func TestExtremeRequests(t *testing.T) {
	m := start(t)
	m.fill("a")
	highest := fmt.Sprint(math.MaxInt64)
	m.run([]call{
		{"GET /v1/keys?keys-only&limit=" + highest, "", "", http.StatusOK, `{"keys":[` + "\n" + `{"key":"a","create_revision":2,"mod_revision":2,"version":1}],"revision":2}` + "\n", ""},
		{"GET /v1/watch?after=" + highest, "", "", http.StatusBadRequest, "the revision is in the future", ""},
	})
}
