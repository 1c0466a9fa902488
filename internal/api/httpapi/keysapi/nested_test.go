package keysapi_test

import (
	"encoding/json"
	"io"
	"net/url"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/schema"
	"github.com/concord-kv/concord/service"
)

// No limit of the member counts stacks. If one is too large, this test ends with a stack overflow.
func TestNestedJSONNeedsNoLargeStack(t *testing.T) {
	list := strings.Repeat("[", 9990) + strings.Repeat("]", 9990)
	object := `{"a":` + list + "}"
	m := start(t, concord.Schemas(schema.Compile))
	if _, err := kv.Put(t.Context(), m.node, "deep", object); err != nil {
		t.Fatal(err)
	}
	check := `{"address":"a","check":{"url":` + strings.Repeat("[", 4000) + strings.Repeat("]", 4000) + "}}"
	if _, err := kv.Put(t.Context(), m.node, service.Prefix+"web/a", check); err != nil {
		t.Fatal(err)
	}
	// This is the deepest information that a lock can have. A list of locks would add levels to it.
	info := json.RawMessage(strings.Repeat("[", 9998) + strings.Repeat("]", 9998))
	lock, err := coord.Acquire(t.Context(), m.node, "lock", coord.Info(info))
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Release(t.Context())
	defer debug.SetMaxStack(debug.SetMaxStack(256 << 10))
	for _, c := range []struct {
		request, body string
		status        int
	}{
		{"POST /v1/txn", object, 400},
		{"POST /v1/txn", object[:10_000] + "x", 400},
		{"POST /v1/txn", `{"then":[{"put":"b","value":` + list + "}]}", 200},
		{"POST /v1/txn", `{"then":[{"put":"b","value":"b","ttl":` + list + "}]}", 400},
		{"PATCH /v1/keys/b", object, 400},
		{"PATCH /v1/keys/deep", `{"b":1}`, 200},
		{"GET /v1/keys/deep", "", 200},
		{"GET /v1/keys?prefix=deep&where=" + url.QueryEscape("a != nil"), "", 200},
		{"GET /v1/keys?prefix=deep&where=" + url.QueryEscape("a == a"), "", 200},
		{"GET /v1/services/web", "", 200},
		{"GET /v1/locks", "", 200},
		{"PUT /v1/cluster/schemas", `{"prefix":"app/","document":"` + list + `"}`, 400},
		{"POST /v3/kv/put", object[:10_000] + "x", 400},
	} {
		resp := m.send(c.request, "", c.body)
		text, _ := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if resp.StatusCode != c.status {
			t.Errorf("%s %.40s: got %d %.200s, want %d", c.request, c.body, resp.StatusCode, text, c.status)
		}
	}
}
