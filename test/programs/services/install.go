//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// goPrograms maps each program that is built from source to its module directory and main package.
var goPrograms = map[string][2]string{
	"coredns": {"test/programs/services/coredns", "."},
	"etcd":    {"test/compat/etcd", "go.etcd.io/etcd/server/v3"},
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
		if err := cluster.UnpackDebian(ctx, packages, root); err != nil {
			return nil, err
		}
	}
	path := []string{bin, root + "/usr/sbin", root + "/lib/systemd", root + "/usr/lib/systemd", os.Getenv("PATH")}
	return append(os.Environ(), "PATH="+strings.Join(path, ":"), cluster.DebianLibraries(root),
		"CONCORD_ENDPOINTS="+strings.Join(memberAddrs(clientPort), ",")), nil
}
