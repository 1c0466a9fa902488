package lint

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/concord-kv/concord/test/harness/need"
)

const embeddingProgram = `package main

import (
	"context"

	"github.com/concord-kv/concord"
)

func main() {
	if node, err := concord.Open(context.Background(), "data"); err == nil {
		node.Close()
	}
}
`

// A program without the options Cluster and DNS must not contain the code of gossip and of the DNS
// server.
func TestLinkerOmitsUnusedFeatures(t *testing.T) {
	need.Long(t)
	t.Parallel()
	source, program := filepath.Join(t.TempDir(), "main.go"), filepath.Join(t.TempDir(), "program")
	if err := os.WriteFile(source, []byte(embeddingProgram), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s -w", "-o", program, source).CombinedOutput(); err != nil {
		t.Fatalf("go build: %v: %s", err, out)
	}
	content, err := os.ReadFile(program) // contains the names of all functions, for stack traces
	if err != nil {
		t.Fatal(err)
	}
	for function, want := range map[string]bool{
		"internal/member.Open":              true,
		"memberlist.(*Memberlist).probe":    false,
		"internal/api/dnsapi.(*Server).Run": false,
	} {
		if got := bytes.Contains(content, []byte(function)); got != want {
			t.Errorf("the program contains the function %s: %v, want %v", function, got, want)
		}
	}
}
