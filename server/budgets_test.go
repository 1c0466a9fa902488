package server

import (
	"fmt"
	"net/http"
	"net/url"
	"runtime"
	"strings"
	"testing"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// costlyTexts returns inputs of at most size bytes that are expensive for a careless parser. name
// is a valid JSON name.
func costlyTexts(name string, size int) map[string]string {
	fill := func(start, part, end string) string {
		return start + strings.Repeat(part, (size-len(start)-len(end))/len(part)) + end
	}
	field := fmt.Sprintf("{%q:", name)
	var names strings.Builder
	for i := 0; names.Len() < size-20; i++ {
		fmt.Fprintf(&names, `"%x":0,`, i)
	}
	depth := size/(len(field)+1) - 1
	return map[string]string{
		"nested lists": fill(field, "[", ""), "nested objects": strings.Repeat(field, depth) + "0" + strings.Repeat("}", depth),
		"long number": fill(field, "9", "}"), "large exponent": field + "1e999999999}", "many elements": fill(field+"[", "{},", "{}]}"),
		"many names": "{" + names.String() + `"z":0}`, "escapes": fill(field+`"`, `\u0000`, `"}`),
		"parentheses": fill("", "(", ""), "negations": fill("", "not ", "a"), "alternatives": fill("", "a == 1 or ", "a == 1"),
		"repetitions": fill(`value matches "`, "(a{999}){999}", `"`), "digits": fill("", "9", "s"), "slashes": fill("", "a/", ""),
	}
}

// TestParserBudgets sends costly inputs to the body, the wildcard and each parameter of every
// route. The memory that a request allocates also bounds the work of its parser.
func TestParserBudgets(t *testing.T) {
	need.Long(t)
	const bodySize, paramSize, budget = 60 << 10, 4 << 10, 24 << 20
	node, err := concord.Open(t.Context(), t.TempDir())
	must(t, err)
	defer node.Close()
	m := newMemberServer(t, node)
	defer func() { must(t, m.end()) }()
	_, err = kv.Put(t.Context(), node, "k", "{}")
	must(t, err)
	check := func(what, method, target, body string) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		got := m.send(t, method, target, body)
		runtime.ReadMemStats(&after)
		if used := after.TotalAlloc - before.TotalAlloc; used > budget || got.StatusCode == http.StatusInternalServerError {
			t.Errorf("%s %s: got %s after %d MiB: %.200s", method, what, got.Status, used>>20, got.body)
		}
	}
	for _, route := range m.router.APIRoutes() {
		path, _, wildcard := strings.Cut(route.Path, "{")
		target := path + map[bool]string{true: "k"}[wildcard]
		if name := jsonName(t, &route); name != "" {
			for kind, text := range costlyTexts(name, bodySize) {
				check(route.Path+" with "+kind, route.Method, target, text)
			}
		}
		for kind, text := range costlyTexts("a", paramSize) {
			if wildcard {
				check(route.Path+" with "+kind+" in the path", route.Method, path+url.PathEscape(text), "")
			}
			for _, param := range route.Params {
				query := url.Values{param: {text}}
				if param == "where" {
					query.Set("prefix", "k")
				}
				check(route.Path+" with "+kind+" in "+param, route.Method, target+"?"+query.Encode(), "")
			}
		}
	}
}
