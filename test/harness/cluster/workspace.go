// Package cluster builds Concord and runs its processes, for tests, benchmarks and the test
// programs.
//
// A [Cluster] lays out, starts and disconnects members. Each [Member] is a process
// that can be paused, stopped and started again. Members can run in the network
// namespaces of a [Network] and write to a [Disk]; both need root and Linux.
// [Process] runs any other program. [Retry] and [Until] wait for a condition.
package cluster

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// Workspace contains the program under test, and a directory for data and logs.
type Workspace struct {
	Dir     string // a new temporary directory if empty
	Program string // built from the source if empty
	Keep    bool   // retain the directory after a successful run
}

// AddFlags adds the flags -dir, -binary and -keep.
func (w *Workspace) AddFlags() {
	flag.StringVar(&w.Dir, "dir", "", "directory for data and logs (default: a new temporary directory)")
	flag.StringVar(&w.Program, "binary", "", "concord program to test (default: build it from the source)")
	flag.BoolVar(&w.Keep, "keep", false, "keep data and logs after a successful run")
}

// Prepare changes the working directory to the root of the repository, so that all relative paths
// start there. It then creates w.Dir, and builds the concord binary unless w.Program is set.
func (w *Workspace) Prepare(ctx context.Context) error {
	root, err := Root()
	if err != nil {
		return err
	}
	if err := os.Chdir(root); err != nil {
		return err
	}
	if w.Dir == "" {
		w.Dir, err = os.MkdirTemp("", "concord-test-")
	} else {
		err = os.MkdirAll(w.Dir, 0o700)
	}
	if err != nil || w.Program != "" {
		return err
	}
	w.Program = filepath.Join(w.Dir, "concord")
	return Build(ctx, ".", "./cmd/concord", w.Program)
}

// Remove deletes the directory unless Keep is set.
func (w *Workspace) Remove() error {
	if w.Keep {
		return nil
	}
	return os.RemoveAll(w.Dir)
}

// Root returns the root directory of the repository that contains the working directory.
func Root() (string, error) {
	start, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for dir := start; ; dir = filepath.Dir(dir) {
		text, err := os.ReadFile(filepath.Join(dir, "go.mod"))
		if err == nil && strings.HasPrefix(string(text), "module github.com/concord-kv/concord\n") {
			return dir, nil
		}
		if dir == filepath.Dir(dir) {
			return "", fmt.Errorf("the working directory %s is not in Concord's repository", start)
		}
	}
}

// Run runs a command and returns its output without surrounding space.
func Run(name string, args ...string) (string, error) {
	out, err := exec.Command(name, args...).CombinedOutput()
	text := strings.TrimSpace(string(out))
	if err != nil {
		return text, fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, text)
	}
	return text, nil
}
