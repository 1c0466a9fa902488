package cluster

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
)

// Build compiles the main package pkg and writes the program to file. module is the directory of
// the Go module, and flags are passed to 'go build'.
func Build(ctx context.Context, module, pkg, file string, flags ...string) error {
	cached, err := cachePath(pkg, flags...)
	if err != nil {
		return err
	}
	// Copy the cached executable to the output path to save time: 'go build' skips linking if its
	// output file is already up to date.
	_ = copyProgram(cached, file)
	if err := goBuild(ctx, module, pkg, file, flags...); err != nil {
		return err
	}
	return copyProgram(file, cached)
}

// BuildEtcd builds etcd with the library versions of its release, and writes the program to file.
func BuildEtcd(ctx context.Context, file string, flags ...string) error {
	root, err := Root()
	if err != nil {
		return err
	}
	return Build(ctx, filepath.Join(root, "test/compat/etcd"), "go.etcd.io/etcd/server/v3", file, flags...)
}

// BuildCommit builds the concord executable from a git commit. The last two arguments are a new
// directory for the source code, and the path for the executable. Each commit is compiled only once
// per machine.
func BuildCommit(ctx context.Context, commit, source, file string) error {
	root, err := Root()
	if err != nil {
		return err
	}
	hash, err := Run("git", "-C", root, "rev-parse", "--verify", commit+"^{commit}")
	if err != nil {
		return fmt.Errorf("commit %s is not in the history of this clone: run 'git fetch --unshallow' (%w)", commit, err)
	}
	if err := os.MkdirAll(source, 0o700); err != nil {
		return err
	}
	archive, err := filepath.Abs(source + ".tar")
	if err != nil {
		return err
	}
	if _, err := Run("git", "-C", root, "archive", "--output", archive, hash); err != nil {
		return err
	}
	if _, err := Run("tar", "-x", "-f", archive, "-C", source); err != nil {
		return err
	}
	cached, err := cachePath(hash)
	if err != nil || copyProgram(cached, file) == nil {
		return err
	}
	if err := goBuild(ctx, source, "./cmd/concord", file); err != nil {
		return err
	}
	return copyProgram(file, cached)
}

func goBuild(ctx context.Context, module, pkg, file string, flags ...string) error {
	file, err := filepath.Abs(file)
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "go", slices.Concat([]string{"build", "-o", file}, flags, []string{pkg})...)
	cmd.Dir = module
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s: %w\n%s", pkg, err, out)
	}
	return nil
}

// cachePath returns where to cache the executable that is built with the given name and flags. The
// path lies inside Go's build cache directory.
func cachePath(name string, flags ...string) (string, error) {
	cache, err := Run("go", "env", "GOCACHE")
	if err != nil {
		return "", err
	}
	dir := filepath.Join(cache, "concord-programs")
	return filepath.Join(dir, fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, name, flags)))), os.MkdirAll(dir, 0o755)
}

// copyProgram copies an executable file. It replaces the destination atomically, because tests run
// in parallel.
func copyProgram(from, to string) error {
	dir, err := os.MkdirTemp(filepath.Dir(to), "copy-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	// Let cp write the copy. If this process opened the file for writing, a child process could
	// inherit the descriptor, and running the copy would fail with ETXTBSY.
	if _, err := Run("cp", from, dir); err != nil {
		return err
	}
	return os.Rename(filepath.Join(dir, filepath.Base(from)), to)
}
