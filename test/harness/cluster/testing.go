package cluster

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// EtcdctlPackage is the main package of etcdctl. The module of the test must require it.
const EtcdctlPackage = "go.etcd.io/etcd/etcdctl/v3"

// ConcordFor builds Concord in a directory of the test, and returns the path of the program.
func ConcordFor(tb testing.TB) string {
	tb.Helper()
	root, err := Root()
	if err != nil {
		tb.Fatal(err)
	}
	return BuildFor(tb, "concord", root, "./cmd/concord")
}

// EtcdFor builds etcd in a directory of the test, and returns the path of the program.
func EtcdFor(tb testing.TB) string {
	tb.Helper()
	program := filepath.Join(tb.TempDir(), "etcd")
	if err := BuildEtcd(tb.Context(), program); err != nil {
		tb.Fatal(err)
	}
	return program
}

// BuildFor is like [Build], but writes the program to a directory of the test and returns its path.
func BuildFor(tb testing.TB, name, module, pkg string, flags ...string) string {
	tb.Helper()
	program := filepath.Join(tb.TempDir(), name)
	if err := Build(tb.Context(), module, pkg, program, flags...); err != nil {
		tb.Fatal(err)
	}
	return program
}

// StartFor starts a process and stops it at the end of the test. If the test fails, it logs the end
// of the process's output.
func StartFor(tb testing.TB, cmd *exec.Cmd) *Process {
	tb.Helper()
	p, err := Start(cmd, "")
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		// Terminate the process, unless the test has already waited for it to exit.
		if !p.awaited.Load() {
			if err := p.Terminate(); err != nil {
				tb.Errorf("%s: %v", cmd, err)
			}
		}
		if out := p.Output(); tb.Failed() {
			tb.Logf("output of %s:\n%s", cmd, out[max(0, len(out)-4000):])
		}
	})
	return p
}

// NewFor is [New] for tests. By default, it builds Concord and uses a directory of the test. It
// closes the cluster at the end of the test, and prints the end of each log if the test has failed.
func NewFor(tb testing.TB, config Config) *Cluster {
	tb.Helper()
	if config.Program == "" {
		config.Program = ConcordFor(tb)
	}
	if config.Dir == "" {
		config.Dir = tb.TempDir()
	}
	c, err := New(config)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		c.Close()
		if !tb.Failed() {
			return
		}
		for _, m := range c.Members {
			log, _ := os.ReadFile(m.LogFile) // a member that never started has no log
			tb.Logf("log of %s:\n%s", m.Name, log[max(0, len(log)-4000):])
		}
	})
	return c
}

// Until is [Retry] for tests: it ends the test if try does not succeed within two minutes.
func Until(tb testing.TB, what string, try func(context.Context) error) {
	tb.Helper()
	// Ignore the cancellation of the test's context, because cleanup functions may also need to
	// wait, and this context has already ended when they run.
	if err := Retry(context.WithoutCancel(tb.Context()), startTimeout, try); err != nil {
		tb.Fatalf("%s: %v", what, err)
	}
}
