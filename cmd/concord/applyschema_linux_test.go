package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/schema"
	"github.com/concord-kv/concord/test/harness/need"
)

const (
	tlsSchema = `{"if": {"properties": {"tls": {"const": true}}, "required": ["tls"]}, "then": {"required": ["cert"]}}`
	dbSchema  = `{"properties": {"db": {"required": ["host"]}}}`
)

// applyCommand returns a command 'concord apply --prune' that is not started yet. text is the
// content of its YAML file.
func (s *signalServer) applyCommand(t *testing.T, prefix, name, text string) *invocation {
	t.Helper()
	c := s.command(t, fmt.Sprintf("apply -f in.yaml --prune --prefix %s --name %[1]s%s", prefix, name))
	c.check(os.WriteFile(filepath.Join(c.cmd.Dir, "in.yaml"), []byte(text), 0o600))
	return c
}

// While one 'concord apply' waits at its prompt, a second one changes the keys. Each is valid
// alone, but not always both.
func TestApplyChecksTheSchemaAtItsCommit(t *testing.T) {
	need.Long(t)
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
		{"changed key of the file", tlsSchema, "a={cert: c, tls: false}", "a={tls: false}", "b={tls: true}", 4, "/tls: another client"},
		{"deleted map", dbSchema, "a={db: {host: h}}", "b={db: {user: u}}", "a={x: 1}", 2, "rule required"},
		{"new key in a deleted map", dbSchema, "a={db: {host: h}}", "a={x: 1}", "b={db: {user: u}}", 2, "rule required"},
		{"unrelated key", tlsSchema, "a={cert: c}", "b={tls: true}", "c={x: 1}", 0, "OK, revision"},
	} {
		t.Run(c.name, func(t *testing.T) {
			prefix := fmt.Sprintf("p%d/", i)
			server.setSchema(t, prefix, c.schema)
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
			prepare(c.first).confirmAfter(func() { run(c.second) }, c.code, c.output)
		})
	}
}

// confirmAfter runs the command on a terminal, calls change at its prompt, confirms, and checks the
// result.
func (c *invocation) confirmAfter(change func(), code int, output string) {
	c.t.Helper()
	c.useTerminal()
	c.start()
	c.awaitOutput("[y/N] ")
	change()
	_, err := c.keyboard.WriteString("y\n")
	c.check(err)
	if got := c.awaitExit(); got != code {
		c.t.Fatalf("exit code %d, want %d", got, code)
	}
	c.awaitOutput(output)
}

func (s *signalServer) setSchema(t *testing.T, prefix, document string) {
	t.Helper()
	if err := s.node.Capabilities().Schemas.SetSchema(t.Context(), kv.Schema{Prefix: prefix, Document: document}); err != nil {
		t.Fatal(err)
	}
}

func TestApplyChecksASchemaThatIsSetAtItsPrompt(t *testing.T) {
	t.Parallel()
	server := startSignalServer(t, concord.Schemas(schema.Compile))
	server.applyCommand(t, "p/", "a", "tls: true").confirmAfter(func() { server.setSchema(t, "p/", tlsSchema) }, 2, "rule required")
}

// The transaction cannot compare all keys of the prefix.
func TestApplyBelowALargeSchema(t *testing.T) {
	t.Parallel()
	server := startSignalServer(t, concord.Schemas(schema.Compile), concord.Limits(kv.Limits{Ops: 4}))
	server.setSchema(t, "p/", tlsSchema)
	for _, name := range strings.Fields("a b c d cert") {
		if _, err := kv.Put(t.Context(), server.node, "p/"+name, "1"); err != nil {
			t.Fatal(err)
		}
	}
	server.applyCommand(t, "p/", "a", "x: 1").confirmAfter(func() {}, 0, "too many keys")
	server.applyCommand(t, "p/", "b", "tls: true").confirmAfter(func() {
		if _, err := kv.Delete(t.Context(), server.node, "p/cert"); err != nil {
			t.Fatal(err)
		}
	}, 2, "rule required")
}

func TestApplyBesideABusyKey(t *testing.T) {
	need.Long(t)
	t.Parallel()
	server := startSignalServer(t, concord.Schemas(schema.Compile))
	server.setSchema(t, "p/", tlsSchema)
	ctx, stop := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stop()
	for range 2 {
		writers.Go(func() {
			for ctx.Err() == nil {
				_, _ = kv.Put(ctx, server.node, "p/beat", "1") // fails at the end
			}
		})
	}
	c := server.applyCommand(t, "p/", "a", "x: 1")
	c.start()
	c.wantEnd(0)
}

func TestConcurrentAppliesBelowOneSchema(t *testing.T) {
	need.Long(t)
	t.Parallel()
	server := startSignalServer(t, concord.Schemas(schema.Compile))
	for round := range 10 {
		prefix := fmt.Sprintf("p%d/", round)
		server.setSchema(t, prefix, `{"maxProperties": 2}`)
		var all []*invocation
		for i := range 4 {
			all = append(all, server.applyCommand(t, prefix, fmt.Sprint(i), fmt.Sprintf("key%d: 1", i)))
			all[i].start()
		}
		var codes []int
		for _, c := range all {
			codes = append(codes, c.awaitExit())
		}
		slices.Sort(codes)
		if !slices.Equal(codes, []int{0, 0, 2, 2}) {
			t.Fatalf("exit codes %v, want two successes and two violations", codes)
		}
	}
}
