package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/schema"
)

const (
	tlsSchema = `{"if": {"properties": {"tls": {"const": true}}, "required": ["tls"]}, "then": {"required": ["cert"]}}`
	dbSchema  = `{"properties": {"db": {"required": ["host"]}}}`
)

// applyCommand prepares an apply of YAML text below prefix, for the configuration with this name.
func (s *signalServer) applyCommand(t *testing.T, prefix, name, text string) *invocation {
	t.Helper()
	c := s.command(t, fmt.Sprintf("apply -f in.yaml --prune --prefix %s --name %[1]s%s", prefix, name))
	c.check(os.WriteFile(filepath.Join(c.cmd.Dir, "in.yaml"), []byte(text), 0o600))
	return c
}

// Each of two applies is valid by itself. The second one ends while the first one waits for its confirmation.
func TestApplyChecksTheSchemaAtItsCommit(t *testing.T) {
	t.Parallel()
	server := startSignalServer(t, concord.Schemas(schema.Compile))
	for i, c := range []struct {
		name, schema, before, first, second string // NAME=YAML
		code                                int
		output                              string
	}{
		{"deleted key", tlsSchema, "a={cert: c}", "b={tls: true}", "a={x: 1}", 2, "rule required"},
		{"new key", tlsSchema, "a={cert: c}", "a={x: 1}", "b={tls: true}", 2, "rule required"},
		{"changed key", tlsSchema, "a={cert: c}; b={tls: false}", "a={x: 1}", "b={tls: true}", 2, "rule required"},
		{"changed key of the file", tlsSchema, "a={cert: c, tls: false}", "a={tls: false}", "b={tls: true}", 4, "another client"},
		{"deleted map", dbSchema, "a={db: {host: h}}", "b={db: {user: u}}", "a={x: 1}", 2, "rule required"},
		{"new key in a deleted map", dbSchema, "a={db: {host: h}}", "a={x: 1}", "b={db: {user: u}}", 2, "rule required"},
		{"unrelated key", tlsSchema, "a={cert: c}", "b={tls: true}", "c={x: 1}", 0, "OK, revision"},
	} {
		t.Run(c.name, func(t *testing.T) {
			prefix := fmt.Sprintf("p%d/", i)
			if err := server.node.Capabilities().Schemas.SetSchema(t.Context(), kv.Schema{Prefix: prefix, Document: c.schema}); err != nil {
				t.Fatal(err)
			}
			prepare := func(step string) *invocation {
				name, text, _ := strings.Cut(step, "=")
				return server.applyCommand(t, prefix, name, text)
			}
			run := func(steps string) {
				for step := range strings.SplitSeq(steps, "; ") {
					other := prepare(step)
					other.start()
					other.wantEnd(0)
				}
			}
			run(c.before)
			first := prepare(c.first)
			first.useTerminal()
			first.start()
			first.awaitOutput("[y/N] ")
			run(c.second)
			_, err := first.keyboard.WriteString("y\n")
			first.check(err)
			if code := first.awaitExit(); code != c.code {
				t.Fatalf("exit code %d, want %d", code, c.code)
			}
			first.awaitOutput(c.output)
		})
	}
}

func TestConcurrentAppliesBelowOneSchema(t *testing.T) {
	t.Parallel()
	server := startSignalServer(t, concord.Schemas(schema.Compile))
	if err := server.node.Capabilities().Schemas.SetSchema(t.Context(), kv.Schema{Prefix: "p/", Document: tlsSchema}); err != nil {
		t.Fatal(err)
	}
	var all []*invocation
	for i := range 8 {
		c := server.applyCommand(t, "p/", fmt.Sprint(i), fmt.Sprintf("key%d: 1", i))
		c.start()
		all = append(all, c)
	}
	for _, c := range all {
		c.wantEnd(0)
	}
}
