//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// goPrograms maps each program that is built from source to its module directory and main package.
var goPrograms = map[string][2]string{
	"coredns": {"test/programs/services/coredns", "."},
	"etcd":    {"test/compat", "go.etcd.io/etcd/server/v3"},
}

// install builds or downloads the programs that the selected tests need. It returns the environment
// variables that locate these programs in the sandbox.
func install(ctx context.Context, o *options) (env []string, err error) {
	if o.Dir, err = filepath.Abs(o.Dir); err != nil {
		return nil, err
	}
	var packages, programs []string
	for _, p := range o.parts {
		packages, programs = append(packages, p.packages...), append(programs, p.programs...)
	}
	root := filepath.Join(o.Dir, "programs")
	bin := filepath.Join(root, "usr/bin")
	concord, err := filepath.Abs(o.Program)
	if err := errors.Join(err, os.MkdirAll(bin, 0o755), os.Symlink(concord, filepath.Join(bin, "concord"))); err != nil {
		return nil, err
	}
	slices.Sort(programs)
	for _, name := range slices.Compact(programs) {
		fmt.Println("building", name)
		if err := cluster.Build(ctx, goPrograms[name][0], goPrograms[name][1], filepath.Join(bin, name)); err != nil {
			return nil, err
		}
	}
	if len(packages) > 0 {
		fmt.Println("downloading Debian's", strings.Join(packages, ", "))
		if err := unpackDebian(ctx, packages, root); err != nil {
			return nil, err
		}
	}
	var libraries []string
	for _, pattern := range []string{"lib/*-linux-*", "usr/lib/*-linux-*", "usr/lib/*-linux-*/systemd"} {
		found, _ := filepath.Glob(filepath.Join(root, pattern)) // the patterns are valid
		libraries = append(libraries, found...)
	}
	path := []string{bin, root + "/usr/sbin", root + "/lib/systemd", root + "/usr/lib/systemd", os.Getenv("PATH")}
	return append(os.Environ(), "PATH="+strings.Join(path, ":"), "LD_LIBRARY_PATH="+strings.Join(libraries, ":"),
		"CONCORD_ENDPOINTS="+strings.Join(memberAddrs(clientPort), ",")), nil
}

// unpackDebian extracts packages and their missing dependencies below root. It does not install
// the packages, because an installation starts services and can replace /etc/resolv.conf.
func unpackDebian(ctx context.Context, packages []string, root string) error {
	simulate := append([]string{"install", "--simulate", "--no-install-recommends"}, packages...)
	plan, err := cluster.Run("apt-get", simulate...)
	if err != nil { // a new machine has no package lists
		if _, err := cluster.Run("apt-get", "update"); err != nil {
			return err
		}
		if plan, err = cluster.Run("apt-get", simulate...); err != nil {
			return err
		}
	}
	for line := range strings.Lines(plan) {
		if words := strings.Fields(line); len(words) > 1 && words[0] == "Inst" && !slices.Contains(packages, words[1]) {
			packages = append(packages, words[1])
		}
	}
	download := exec.CommandContext(ctx, "apt-get", append([]string{"download"}, packages...)...)
	download.Dir = root
	if out, err := download.CombinedOutput(); err != nil {
		return fmt.Errorf("download Debian packages: %w; if the package lists are old, run 'apt-get update'\n%s", err, out)
	}
	files, _ := filepath.Glob(filepath.Join(root, "*.deb")) // the pattern is valid
	for _, file := range files {
		if _, err := cluster.Run("dpkg-deb", "--extract", file, root); err != nil {
			return err
		}
	}
	return nil
}
