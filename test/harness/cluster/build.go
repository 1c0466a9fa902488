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
	// Copy the cached executable to the output file first, to save the time for linking. The go command does not cache executables,
	// but it skips the linker if the output file already has the right build ID.
	_ = copyProgram(cached, file)
	if err := goBuild(ctx, module, pkg, file, flags...); err != nil {
		return err
	}
	return copyProgram(file, cached)
}

// BuildCommit builds the concord executable from a git commit. The last two arguments are a new directory for the source code, and the
// path for the executable. Each commit is compiled only once per machine.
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

// cachePath returns where to cache the executable that is built with the given name and flags. The path lies inside Go's build cache
// directory.
func cachePath(name string, flags ...string) (string, error) {
	cache, err := Run("go", "env", "GOCACHE")
	if err != nil {
		return "", err
	}
	dir := filepath.Join(cache, "concord-programs")
	return filepath.Join(dir, fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, name, flags)))), os.MkdirAll(dir, 0o755)
}

// copyProgram copies an executable file, and replaces the destination atomically because tests run in parallel. It runs the
// command cp instead of writing the file itself. Otherwise a child process that another goroutine starts could inherit the
// open file descriptor, and executing the copy would fail with ETXTBSY.
func copyProgram(from, to string) error {
	dir, err := os.MkdirTemp(filepath.Dir(to), "copy-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if _, err := Run("cp", from, dir); err != nil {
		return err
	}
	return os.Rename(filepath.Join(dir, filepath.Base(from)), to)
}
