package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/schema"
)

// settingCase is a line of the table that the tests of the libraries in sdk/ also read.
type settingCase struct {
	Name, Text, Expiry string
	Ignored            bool
	Value, Declared    any
}

// settingsFixture is a member with the keys of the table below app/.
type settingsFixture struct {
	node     *concord.Node
	addr     string
	settings []settingCase
	ignored  []kv.Op
}

func newSettingsFixture(t *testing.T) *settingsFixture {
	var table struct{ Keys []settingCase }
	data, err := os.ReadFile("../../test/testdata/settings.json")
	if err := errors.Join(err, json.Unmarshal(data, &table)); err != nil {
		t.Fatal(err)
	}
	node, err := concord.Open(t.Context(), t.TempDir(), concord.Schemas(schema.Compile))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { node.Close() })
	lease, err := node.Grant(t.Context(), kv.Grant{TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	addr, stop := startServer(t, node)
	t.Cleanup(stop)
	f := &settingsFixture{node: node, addr: addr}
	withLease := strings.NewReplacer("{lease}", lease.ID.String(), "{decimal lease}", fmt.Sprint(uint64(lease.ID)))
	for _, c := range table.Keys {
		put := kv.Op{Kind: kv.OpPut, Key: []byte("app/" + withLease.Replace(c.Name)), Value: []byte(c.Text)}
		switch c.Expiry {
		case "lease":
			put.Lease = lease.ID
		case "ttl":
			put.TTL = time.Hour
		}
		if c.Ignored {
			f.ignored = append(f.ignored, put)
		} else {
			f.settings = append(f.settings, c)
		}
		if _, err := node.Txn(t.Context(), kv.Txn{Success: []kv.Op{put}}); err != nil {
			t.Fatal(err)
		}
	}
	return f
}

func (f *settingsFixture) output(t *testing.T, args ...string) string {
	t.Helper()
	code, stdout, stderr := runOn(t, f.addr, args...)
	if code != 0 {
		t.Fatalf("%v: exit code %d: %s%s", args, code, stdout, stderr)
	}
	return stdout
}

// expect compares a nested result with the settings.
func (f *settingsFixture) expect(t *testing.T, got map[string]any, want func(settingCase) any) {
	t.Helper()
	got = flatten(got, "")
	for _, c := range f.settings {
		if value, exists := got[c.Name]; !exists || !reflect.DeepEqual(value, want(c)) {
			t.Errorf("%s: got %#v (exists: %t), want %#v", c.Name, value, exists, want(c))
		}
		delete(got, c.Name)
	}
	if len(got) > 0 {
		t.Errorf("these keys are no settings: %v", got)
	}
}

func (f *settingsFixture) expectJSON(t *testing.T, text string, want func(settingCase) any) {
	t.Helper()
	var got map[string]any
	if err := json.Unmarshal([]byte(text), &got); err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	f.expect(t, got, want)
}

func flatten(nested map[string]any, path string) map[string]any {
	flat := map[string]any{}
	for name, value := range nested {
		if inner, ok := value.(map[string]any); ok {
			maps.Copy(flat, flatten(inner, path+name+"/"))
		} else {
			flat[path+name] = value
		}
	}
	return flat
}

func asText(c settingCase) any { return c.Text }

func writeTemporary(t *testing.T, name, content string) string {
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestReadersAgreeOnSettings(t *testing.T) {
	t.Parallel()
	f := newSettingsFixture(t)
	t.Run("template", func(t *testing.T) {
		template := writeTemporary(t, "all.tmpl", `{{ tree "app" | explode | toJSON }}`)
		f.expectJSON(t, f.output(t, "template", template, "--dry-run"), asText)
	})
	t.Run("dump", func(t *testing.T) {
		f.expectJSON(t, f.output(t, "dump", "--prefix", "app/", "-o", "json"), asText)
		f.expectJSON(t, f.output(t, "dump", "--prefix", "app/", "-o", "json", "--typed"), func(c settingCase) any {
			if c.Value == nil {
				return "" // apply accepts this form for both a string and null in the schema
			}
			return c.Value
		})
	})
	t.Run("run", f.testRun)
	t.Run("Bind", f.testBind)
	t.Run("schema", f.testSchema)
}

func (f *settingsFixture) testRun(t *testing.T) {
	run := exec.Command("concord", "run", "--endpoints", f.addr, "--prefix", "app/", "--", "env")
	run.Env = []string{"PATH=" + os.Getenv("PATH"), "CONCORD_PROFILE_DIR=" + os.DevNull}
	out, err := run.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	got := map[string]any{}
	for line := range strings.Lines(string(out)) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
		inherited := name == "PATH" || name == raceOptions || strings.HasPrefix(name, "CONCORD_")
		if !inherited && name != "RUN_END_PIPE" {
			got[strings.ToLower(name)] = value
		}
	}
	variables := settingsFixture{}
	for _, c := range f.settings {
		c.Name = strings.ReplaceAll(c.Name, "/", "_")
		variables.settings = append(variables.settings, c)
	}
	variables.expect(t, got, asText)
}

// bound returns the field App of a binding of all keys.
func bound[T any](t *testing.T, s kv.Store) T {
	t.Helper()
	b, err := config.Bind(t.Context(), s, "", struct{ App T }{})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	return b.Get().App
}

func (f *settingsFixture) testBind(t *testing.T) {
	f.expect(t, bound[map[string]any](t, f.node), func(c settingCase) any { return c.Value })
	texts := map[string]any{}
	for name, text := range bound[map[string]string](t, f.node) {
		texts[name] = text
	}
	f.expect(t, texts, asText)
	for _, c := range f.settings {
		var got any
		switch c.Declared.(type) {
		case float64:
			got = boundValue[float64](t, c.Text)
		case bool:
			got = boundValue[bool](t, c.Text)
		case string:
			got = boundValue[string](t, c.Text)
		}
		if got != c.Declared {
			t.Errorf("%s: got %#v, want %#v", c.Name, got, c.Declared)
		}
	}
}

func boundValue[T any](t *testing.T, text string) T {
	t.Helper()
	s := kvtest.NewModel(kv.Limits{})
	if _, err := kv.Put(t.Context(), s, "app", text); err != nil {
		t.Fatal(err)
	}
	return bound[T](t, s)
}

// testSchema uses a schema that requires each setting with its value, and allows nothing else.
func (f *settingsFixture) testSchema(t *testing.T) {
	properties, required := map[string]any{}, []string{}
	for _, c := range f.settings {
		if c.Expiry != "" { // a strict schema needs permanent settings
			f.output(t, "put", "app/"+c.Name, c.Text)
		}
		want := c.Declared
		if want == nil {
			want = c.Value
		}
		properties[c.Name], required = map[string]any{"const": want}, append(required, c.Name)
	}
	document, err := json.Marshal(map[string]any{"properties": properties, "required": required, "additionalProperties": false})
	if err != nil {
		t.Fatal(err)
	}
	file := writeTemporary(t, "schema.json", string(document))
	for _, mode := range []string{"--strict=false", "--strict"} {
		f.output(t, "schema", "set", "app/", "-f", file, mode, "--dry-run")
		f.output(t, "schema", "set", "app/", "-f", file, mode)
		if _, err := f.node.Txn(t.Context(), kv.Txn{Success: f.ignored}); err != nil {
			t.Errorf("%s: the keys that are no settings: %v", mode, err)
		}
		if _, err := f.node.Put(t.Context(), "app/unknown", "1"); !errors.Is(err, kv.ErrSchemaViolation) {
			t.Errorf("%s: an unknown setting: got %v, want a violation", mode, err)
		}
	}
}
