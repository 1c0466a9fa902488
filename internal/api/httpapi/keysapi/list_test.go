package keysapi_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/concord-kv/concord/kv"
)

// fill puts keys with the value "v" at one revision.
func (m *member) fill(keys ...string) {
	m.t.Helper()
	for len(keys) > 0 {
		var txn kv.Txn
		n := min(len(keys), 5000)
		for _, key := range keys[:n] {
			txn.Success = append(txn.Success, kv.Op{Kind: kv.OpPut, Key: []byte(key), Value: []byte("v")})
		}
		if _, err := m.node.Txn(m.t.Context(), txn); err != nil {
			m.t.Fatal(err)
		}
		keys = keys[n:]
	}
}

// page is the response to a list request.
type page struct {
	Keys []struct {
		Key, Prefix string
		Value       *string
		Count       int64
	}
	More     bool
	NextPage string `json:"next_page"`
	Revision int64
	Hint     string
	Skipped  int64
}

// list requests a page. The text contains its items, as in "a a/:3".
func (m *member) list(query string) (p page, items string) {
	m.t.Helper()
	resp := m.send("GET /v1/keys"+query, "", "")
	defer resp.Body.Close()
	if err := json.NewDecoder(resp.Body).Decode(&p); err != nil || resp.StatusCode != http.StatusOK {
		m.t.Fatalf("%s: %s %v", query, resp.Status, err)
	}
	var all []string
	for _, k := range p.Keys {
		if k.Prefix != "" {
			k.Key = fmt.Sprintf("%s:%d", k.Prefix, k.Count)
		}
		all = append(all, k.Key)
	}
	return p, strings.Join(all, " ")
}

// TestList lists keys and levels, and follows the links to the next page.
func TestList(t *testing.T) {
	m := start(t)
	m.fill("a", "a/1", "a/2", "a/x/1", "a/x/2", "a/x/y/3", "a/y", "a0", "b//c", "c")
	for query, want := range map[string]string{
		"":                                      "a a/1 a/2 a/x/1 a/x/2 a/x/y/3 a/y a0 b//c c",
		"?prefix=a/":                            "a/1 a/2 a/x/1 a/x/2 a/x/y/3 a/y",
		"?prefix=nothing":                       "",
		"?delimiter=/":                          "a a/:6 a0 b/:1 c",
		"?prefix=a/&delimiter=/":                "a/1 a/2 a/x/:3 a/y",
		"?prefix=a/x&delimiter=/":               "a/x/:3",
		"?prefix=b/&delimiter=/":                "b//:1",
		"?prefix=a/&start-after=a/x/1":          "a/x/2 a/x/y/3 a/y",
		"?prefix=a/&where=key+endsWith+%222%22": "a/2 a/x/2",
	} {
		if _, got := m.list(query); got != want {
			t.Errorf("%s: got %q, want %q", query, got, want)
		}
		for limit := 1; limit < 4 && want != ""; limit++ {
			sep := map[bool]string{true: "?", false: "&"}[query == ""]
			next, all := fmt.Sprintf("%s%slimit=%d", query, sep, limit), ""
			for next != "" {
				p, got := m.list(next)
				next = p.NextPage
				if len(p.Keys) > limit || p.More != (next != "") {
					t.Fatalf("%s: got %d items, more %t and the next page %q", query, len(p.Keys), p.More, next)
				}
				all += " " + got
			}
			if all != " "+want {
				t.Errorf("%s with limit %d: got %q, want %q", query, limit, all, want)
			}
		}
	}
	if p, _ := m.list("?keys-only&limit=1"); p.Keys[0].Value != nil {
		t.Errorf("keys-only: got the value %q", *p.Keys[0].Value)
	}
	if p, _ := m.list("?where=weight%3E1"); p.Skipped != 10 {
		t.Errorf("%d keys were skipped, want all 10, because their values are not JSON", p.Skipped)
	}
	m.run([]call{
		{"GET /v1/keys?where=a%3D%3D1&delimiter=/", "", "", 400, "cannot be combined", ""},
		{"GET /v1/keys?key=a&limit=1", "", "", 400, "cannot be combined", ""},
		{"GET /v1/keys?where=a%3D%3D", "", "", 400, "invalid filter", ""},
		{"DELETE /v1/keys?prefix=", "", "", 400, "nothing was deleted", ""},
		{"DELETE /v1/keys?prefix=a&key=b", "", "", 400, "cannot be combined", ""},
		{"DELETE /v1/keys", "", "", 400, "key is empty", ""},
		{"DELETE /v1/keys?prefix=a/", "", "", 200, `{"deleted":6,"revision":3}` + "\n", ""},
	})
	_ = m.send("PUT /v1/keys/j", "", `{"weight":2}`).Body.Close()
	if p, got := m.list("?where=wieght%3E1"); got != "" || !strings.Contains(p.Hint, "weight") {
		t.Errorf("got %q and the hint %q, want the similar field weight", got, p.Hint)
	}
	if _, got := m.list("?rev=2&delimiter=/"); got != "a a/:6 a0 b/:1 c" {
		t.Errorf("revision 2: got %q", got)
	}
}

// TestLongList lists more keys than one page contains, and values that are larger than a page.
func TestLongList(t *testing.T) {
	m := start(t)
	var keys []string
	for i := range 12_000 {
		keys = append(keys, fmt.Sprintf("k/%05d", i))
	}
	m.fill(keys...)
	if _, got := m.list(""); got != strings.Join(keys, " ") {
		t.Errorf("got %d keys, want %d", strings.Count(got, " ")+1, len(keys))
	}
	for i := range 4 {
		if _, err := kv.Put(t.Context(), m.node, fmt.Sprintf("large/%d", i), make([]byte, 800<<10)); err != nil {
			t.Fatal(err)
		}
	}
	if p, got := m.list("?prefix=large/"); got != "large/0 large/1 large/2 large/3" || len(*p.Keys[3].Value) != 800<<10 {
		t.Errorf("got %q", got)
	}
}
