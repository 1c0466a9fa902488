package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/concord-kv/concord/test/harness/changelog"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// list is the text of a list. The package comment describes the format.
type list string

func readReleased(t *testing.T) list {
	t.Helper()
	files, err := filepath.Glob("released/*.txt")
	must(t, err)
	if len(files) != 1 {
		t.Fatalf("the directory released contains the lists %q, want only that of the last release", files)
	}
	text, err := os.ReadFile(files[0])
	must(t, err)
	for _, kind := range []string{"command", "flag", "setting", "variable", "metric", "etcd", "route", "http"} {
		if len(list(text).items(kind)) == 0 {
			t.Fatalf("%s has no item of the kind %s", files[0], kind)
		}
	}
	return list(text)
}

// items returns the words of each item of a kind, without the kind.
func (l list) items(kind string) (items [][]string) {
	for line := range strings.Lines(string(l)) {
		if rest, ok := strings.CutPrefix(line, kind+" "); ok {
			items = append(items, strings.Fields(rest))
		}
	}
	return items
}

func removal(name string) changelog.Break {
	return changelog.Break{Name: name, Problem: name + " does not exist"}
}

// Each check runs with the list of the release, and with an invented list that it must reject.
func TestReleasedSurface(t *testing.T) {
	root, err := cluster.Root()
	must(t, err)
	changes, err := os.ReadFile(filepath.Join(root, "CHANGELOG.md"))
	must(t, err)
	released, path := readReleased(t), cluster.ConcordFor(t)
	for _, c := range []struct {
		name     string
		check    func(*testing.T, program, list) []changelog.Break
		invented list
		want     []string
	}{
		{
			name: "commands", check: checkCommands,
			invented: `
command concord old
command concord old sub
flag concord old --prefix bool
flag concord get --prefix duration
flag concord get --once string
flag concord get --everywhere string
flag concord put --everywhere string`,
			want: []string{"--everywhere", "concord get --once", "concord get --prefix", "concord old"},
		},
		{
			name: "variables", check: checkVariables,
			invented: "setting no-such-name\nvariable CONCORD_INVENTED",
			want:     []string{"CONCORD_INVENTED", "CONCORD_NO_SUCH_NAME"},
		},
		{name: "metrics", check: checkMetrics, invented: "metric concord_old_total", want: []string{"concord_old_total"}},
		{name: "etcd", check: checkEtcdFlags, invented: "etcd --old bool", want: []string{"concord etcd --old"}},
		{name: "routes", check: checkRoutes, invented: "route PATCH /v1/txn", want: []string{"PATCH /v1/txn"}},
		{
			name: "openapi", check: checkOpenAPI,
			invented: `
http GET /v1/old response 200 application/json $.size integer
http POST /v1/txn request query old-parameter string
http POST /v1/txn response 200 application/json $ array
http POST /v1/txn response 200 application/json $[] object
http POST /v1/txn request application/json $.old array
http POST /v1/txn request application/json $.old[].size integer
route GET /v1/old`,
			want: []string{"GET /v1/old", "POST /v1/txn", "old", "old-parameter"},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			p := program{path: path, dir: t.TempDir()}
			if err := changelog.Check(string(changes), c.check(t, p, released)); err != nil {
				t.Error(err)
			}
			checkNames(t, c.check(t, p, c.invented), c.want)
		})
	}
}

// checkNames checks that a changelog explains the breaks if it has all these names, and only then.
func checkNames(t *testing.T, breaks []changelog.Break, names []string) {
	t.Helper()
	section := "# Changelog\n\n## 2\n`" + strings.Join(names, "`, `") + "`"
	if err := changelog.Check(section, breaks); err != nil {
		t.Errorf("invented list: the changelog names %q, but got the error %v", names, err)
	}
	for _, name := range names {
		quoted := "`" + name + "`"
		err := changelog.Check(strings.ReplaceAll(section, quoted, ""), breaks)
		if err == nil || !strings.Contains(err.Error(), "write "+quoted) {
			t.Errorf("invented list: got the error %v, want one that asks for %s", err, quoted)
		}
	}
}

func checkCommands(t *testing.T, p program, released list) (breaks []changelog.Break) {
	root, err := p.commandTree(t.Context())
	must(t, err)
	for _, words := range released.items("command") {
		hasParent := root.find(words[1:len(words)-1]) != nil
		if hasParent && root.find(words[1:]) == nil {
			breaks = append(breaks, removal(strings.Join(words, " ")))
		}
	}
	commandsWith := map[string]int{}
	for _, words := range released.items("flag") {
		commandsWith[words[len(words)-2]]++
	}
	for _, words := range released.items("flag") {
		n := len(words)
		path, flag, want := words[1:n-2], words[n-2], words[n-1]
		c := root.find(path)
		if c == nil {
			continue // reported above
		}
		got := c.flagTypes()[flag]
		if got == "" { // the flag may be hidden
			got = p.probeType(t.Context(), path, flag)
		}
		if got == want {
			continue
		}
		b := flagBreak(strings.Join(words[:n-1], " "), got, want)
		if commandsWith[flag] > 1 && !root.hasFlag(flag) {
			b.Name = flag // one entry of the changelog covers all these commands
		}
		breaks = append(breaks, b)
	}
	return breaks
}

func flagBreak(name, got, want string) changelog.Break {
	if got == "" {
		return removal(name)
	}
	return changelog.Break{Name: name, Problem: fmt.Sprintf("%s has the type %s instead of %s", name, got, want)}
}

// The type of a setting is that of the flag of 'concord serve' with the same name.
func checkVariables(t *testing.T, p program, released list) (breaks []changelog.Break) {
	for _, words := range released.items("setting") {
		key, variable := words[0], variableOf(words[0])
		known, err := p.accepts(t.Context(), variable, key)
		must(t, err)
		if !known {
			breaks = append(breaks, changelog.Break{Name: variable, Problem: "the setting " + key + " does not exist"})
		}
	}
	for _, words := range released.items("variable") {
		known, err := p.accepts(t.Context(), words[0])
		must(t, err)
		if !known {
			breaks = append(breaks, removal(words[0]))
		}
	}
	return breaks
}

func checkMetrics(t *testing.T, _ program, released list) (breaks []changelog.Break) {
	root, err := cluster.Root()
	must(t, err)
	current, err := readMetrics(root)
	must(t, err)
	for _, words := range released.items("metric") {
		if !slices.Contains(current, words[0]) {
			breaks = append(breaks, removal(words[0]))
		}
	}
	return breaks
}

func checkEtcdFlags(t *testing.T, p program, released list) (breaks []changelog.Break) {
	var names, want []string
	for _, words := range released.items("etcd") {
		names, want = append(names, words[0]), append(want, words[1])
	}
	for i, got := range p.etcdTypes(t.Context(), names) {
		if got != want[i] {
			breaks = append(breaks, flagBreak("concord etcd "+names[i], got, want[i]))
		}
	}
	return breaks
}

// pages contains the released paths that the OpenAPI document does not describe. The tests in
// test/compat/gateway compare all paths below /v3 with etcd.
var pages = []string{"/health", "/livez", "/readyz", "/metrics", "/version", "/debug/vars", "/v1/openapi.yaml"}

// checkRoutes asks a member for the methods of each path. A request with an unknown method changes
// nothing, and the response lists the methods.
func checkRoutes(t *testing.T, p program, released list) (breaks []changelog.Break) {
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
	for _, words := range released.items("route") {
		method, path := words[0], parameter.ReplaceAllString(words[1], "a")
		if method == http.MethodGet && slices.Contains(pages, path) {
			continue
		}
		header, err := send(t.Context(), http.MethodTrace, path, http.StatusMethodNotAllowed)
		if allowed := header.Get("Allow"); err != nil || !slices.Contains(strings.Split(allowed, ", "), method) {
			route := strings.Join(words, " ")
			problem := fmt.Sprintf("the member does not serve %s: it allows %q (error: %v)", route, allowed, err)
			breaks = append(breaks, changelog.Break{Name: route, Problem: problem})
		}
	}
	return breaks
}

// A request may accept more types than in the release, but a response must have the same types.
func checkOpenAPI(t *testing.T, _ program, released list) (breaks []changelog.Break) {
	root, err := cluster.Root()
	must(t, err)
	current, err := readAPI(root)
	must(t, err)
	for _, words := range released.items("route") {
		if route := strings.Join(words, " "); !slices.Contains(current.routes, route) {
			breaks = append(breaks, removal(route))
		}
	}
	var broken []string // places; the sorted list has a field before its parts
	for _, words := range released.items("http") {
		n := len(words)
		route, place := strings.Join(words[:2], " "), strings.Join(words[:n-1], " ")
		isPart := func(parent string) bool {
			return strings.HasPrefix(place, parent+".") || strings.HasPrefix(place, parent+"[")
		}
		if !slices.Contains(current.routes, route) || slices.ContainsFunc(broken, isPart) {
			continue
		}
		got, want := current.types[place], strings.Split(words[n-1], "|")
		missing := slices.ContainsFunc(want, func(typ string) bool { return !slices.Contains(got, typ) })
		if missing || words[2] == "response" && !slices.Equal(got, want) {
			broken = append(broken, place)
			problem := fmt.Sprintf("%s has the types %q instead of %q", place, got, want)
			breaks = append(breaks, changelog.Break{Name: cmp.Or(fieldName(words[n-2]), route), Problem: problem})
		}
	}
	return breaks
}

// fieldName returns the last name in a path such as $.keys[].ttl, or "" for a whole body.
func fieldName(path string) string {
	path = strings.TrimRight(path, "$.*[]")
	return path[strings.LastIndex(path, ".")+1:]
}

func TestListHasOnlyShownNames(t *testing.T) {
	root := &command{Use: "concord", Commands: []*command{
		{Use: "get KEY", Aliases: []string{"read"}, Flags: []flag{{Name: "limit", Shorthand: "n", Type: "int64"}}},
		{Use: "getall", Flags: []flag{{Name: "fast", Type: "bool"}}},
	}}
	const manual = "`get KEY` prints a key.\n$ concord get --older a | sort --unique\nThe flag `--hidden` is of another command."
	probe := func(_ []string, flag string) string {
		return map[string]string{"--older": "bool", "--hidden": "bool"}[flag]
	}
	want := []string{
		"command concord get", "command concord read",
		"flag concord get --limit int", "flag concord get --older bool", "flag concord get -n int",
	}
	if got := slices.Sorted(slices.Values(root.list(nil, manual, probe))); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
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
