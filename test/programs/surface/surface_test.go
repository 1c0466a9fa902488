package main

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// released returns the words of each released item of a kind, without the kind.
func released(t *testing.T, kind string) (items [][]string) {
	t.Helper()
	files, err := filepath.Glob("released/*.txt")
	must(t, err)
	var lines []string
	for _, file := range files {
		text, err := os.ReadFile(file)
		must(t, err)
		if !strings.Contains("\n"+string(text), "\n"+kind+" ") {
			t.Fatalf("%s has no item of the kind %s", file, kind)
		}
		lines = append(lines, strings.Split(string(text), "\n")...)
	}
	slices.Sort(lines)
	for _, line := range slices.Compact(lines) {
		if rest, ok := strings.CutPrefix(line, kind+" "); ok {
			items = append(items, strings.Fields(rest))
		}
	}
	if len(items) == 0 {
		t.Fatal("the directory released contains no list")
	}
	return items
}

func TestProgram(t *testing.T) {
	p := program{path: cluster.ConcordFor(t), dir: t.TempDir()}
	for name, check := range map[string]func(*testing.T, program){
		"commands": checkCommands, "settings": checkSettings, "etcd": checkEtcdFlags, "routes": checkRoutes,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			check(t, p)
		})
	}
}

func checkCommands(t *testing.T, p program) {
	root, err := p.commandTree(t.Context())
	must(t, err)
	for _, words := range released(t, "command") {
		if root.find(words[1:]) == nil {
			t.Errorf("the command '%s' does not exist", strings.Join(words, " "))
		}
	}
	for _, words := range released(t, "flag") {
		n := len(words)
		path, name, want := words[1:n-2], words[n-2], words[n-1]
		c := root.find(path)
		if c == nil {
			continue // reported above
		}
		if slices.Equal(path, []string{"ls"}) && name == "--level" {
			// One release has this flag with a value, and the other without. Both forms must work.
			form := map[string]string{"bool": name, "string": name + "=strong"}[want]
			if out, err := p.parse(t.Context(), path, form); err != nil {
				t.Errorf("concord ls %s: %v: %s", form, err, out)
			}
			continue
		}
		if slices.Equal(path, []string{"ls"}) && name == "--consistency" && want == "bool" {
			continue // the help of a1e7b4b0 shows the flag --level under this wrong name
		}
		got := c.flagTypes()[name]
		if got == "" { // the flag is hidden, or has a new name
			got = p.probeType(t.Context(), path, name)
		}
		if got != want {
			t.Errorf("%s: got the type %q, want %q", strings.Join(words[:n-1], " "), got, want)
		}
	}
}

// The type of a setting is that of the flag of 'concord serve' with the same name.
func checkSettings(t *testing.T, p program) {
	if known, err := p.hasSetting(t.Context(), "no-such-name"); err != nil || known {
		t.Fatalf("hasSetting returned %v and error %v for an invented name", known, err)
	}
	for _, words := range released(t, "setting") {
		if known, err := p.hasSetting(t.Context(), words[0]); err != nil || !known {
			t.Errorf("the setting %s does not exist (error: %v)", words[0], err)
		}
	}
}

func checkEtcdFlags(t *testing.T, p program) {
	var names, want []string
	for _, words := range released(t, "etcd") {
		names, want = append(names, words[0]), append(want, words[1])
	}
	for i, got := range p.etcdTypes(t.Context(), names) {
		if got != want[i] {
			t.Errorf("concord etcd %s: got the type %q, want %q", names[i], got, want[i])
		}
	}
}

// pages contains the released paths that the OpenAPI document does not describe. The tests in
// test/compat/gateway compare all paths below /v3 with etcd.
var pages = []string{"/health", "/livez", "/readyz", "/metrics", "/version", "/debug/vars", "/v1/openapi.yaml"}

// checkRoutes asks a member for the methods of each path. A request with an unknown method changes
// nothing, and the response lists the methods.
func checkRoutes(t *testing.T, p program) {
	addr := loopback.For(t)
	cluster.StartFor(t, exec.Command(p.path, "serve", "--data-dir", t.TempDir(), "--client-addr", addr, "--dns-addr", "127.0.0.1:0"))
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	send := func(ctx context.Context, method, path string, status int) (http.Header, error) {
		request, err := http.NewRequestWithContext(ctx, method, "http://"+addr+path, nil)
		if err != nil {
			return nil, err
		}
		response, err := client.Do(request)
		if err != nil {
			return nil, err
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if response.StatusCode != status {
			err = fmt.Errorf("%s %s: got the status %d, want %d: %s", method, path, response.StatusCode, status, body)
		}
		return response.Header, err
	}
	for _, path := range pages {
		cluster.Until(t, path, func(ctx context.Context) error {
			_, err := send(ctx, http.MethodGet, path, http.StatusOK)
			return err
		})
	}
	parameter := regexp.MustCompile(`\{\w+\}`)
	for _, words := range released(t, "route") {
		method, path := words[0], parameter.ReplaceAllString(words[1], "a")
		if method == http.MethodGet && slices.Contains(pages, path) {
			continue
		}
		header, err := send(t.Context(), http.MethodTrace, path, http.StatusMethodNotAllowed)
		if allowed := header.Get("Allow"); err != nil || !slices.Contains(strings.Split(allowed, ", "), method) {
			t.Errorf("the member does not serve %s %s: it allows %q (error: %v)", method, words[1], allowed, err)
		}
	}
}

// wronglyDocumented contains places that a released OpenAPI document describes, but that the
// released program neither accepts nor sends.
var wronglyDocumented = []string{
	"GET /v1/services response 200 application/json $.services[].instances[].ttl_ms",
	"GET /v1/services/{instance} response 200 application/json $.instances[].ttl_ms",
	"PUT /v1/services/{instance} request application/json $.ttl_ms",
	"POST /v1/txn response 412 header ETag",
}

// A request may accept more types than in a release, but a response must have the same types.
func TestOpenAPI(t *testing.T) {
	root, err := cluster.Root()
	must(t, err)
	current, err := readAPI(root)
	must(t, err)
	for _, words := range released(t, "route") {
		if route := strings.Join(words, " "); !slices.Contains(current.routes, route) {
			t.Errorf("the route %s does not exist", route)
		}
	}
	types := map[string][]string{} // of all releases together
	for _, words := range released(t, "http") {
		place := strings.Join(words[:len(words)-1], " ")
		if !slices.Contains(wronglyDocumented, place) {
			types[place] = append(types[place], strings.Split(words[len(words)-1], "|")...)
		}
	}
	for _, place := range slices.Sorted(maps.Keys(types)) {
		got, want := current.types[place], slices.Compact(slices.Sorted(slices.Values(types[place])))
		missing := slices.ContainsFunc(want, func(typ string) bool { return !slices.Contains(got, typ) })
		if missing || strings.Fields(place)[2] == "response" && !slices.Equal(got, want) {
			t.Errorf("%s: got the types %q, want %q", place, got, want)
		}
	}
}

func TestParseAPI(t *testing.T) {
	a, err := parseAPI([]byte(`
paths:
  /a/{id}:
    parameters: [{$ref: "#/components/parameters/id"}]
    put:
      requestBody: {content: {application/json: {schema: {$ref: "#/components/schemas/Tree"}}}}
      responses:
        "200": {headers: {ETag: {schema: {type: string}}}}
components:
  parameters:
    id: {name: id, in: path, schema: {type: [integer, "null"]}}
  schemas:
    Tree:
      allOf:
        - {type: object, properties: {children: {type: array, items: {$ref: "#/components/schemas/Tree"}}}}
        - {additionalProperties: {oneOf: [{type: string}, {type: boolean}]}}
`))
	must(t, err)
	want := []string{
		"http PUT /a/{id} request application/json $ object",
		"http PUT /a/{id} request application/json $.* boolean|string",
		"http PUT /a/{id} request application/json $.children array",
		"http PUT /a/{id} request path id integer|null",
		"http PUT /a/{id} response 200 header ETag string",
		"route PUT /a/{id}",
	}
	if got := slices.Sorted(slices.Values(a.list())); !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}
