// Command surface stores the commands, flags, settings and HTTP routes of a released commit, with
// their types, in the directory released. The tests of this package check that the current
// program still accepts all of them.
//
//	go -C test/programs run ./surface COMMIT
//
// Each line of a list describes one item:
//
//	command  PATH                       a command, or an alias of it
//	flag     PATH FLAG TYPE             a flag or its shorthand
//	setting  NAME                       a key of the settings file and its environment variable
//	etcd     FLAG TYPE                  a flag of 'concord etcd'
//	route    METHOD PATH
//	http     METHOD PATH PLACE TYPES    a parameter, header or JSON field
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

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: surface COMMIT")
		os.Exit(2)
	}
	if err := store(context.Background(), os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "surface:", err)
		os.Exit(1)
	}
}

// store builds a commit and writes its list.
func store(ctx context.Context, commit string) (err error) {
	root, err := cluster.Root()
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "concord-surface-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	source, p := filepath.Join(dir, "source"), program{path: filepath.Join(dir, "concord"), dir: dir}
	if err := cluster.BuildCommit(ctx, commit, source, p.path); err != nil {
		return err
	}
	commands, commandErr := p.listCommands(ctx)
	etcd, etcdErr := p.listEtcdFlags(ctx, source)
	api, apiErr := readAPI(source)
	if err := errors.Join(commandErr, etcdErr, apiErr); err != nil {
		return err
	}
	lines := slices.Concat(commands, etcd, api.list())
	slices.Sort(lines)
	text := strings.Join(slices.Compact(lines), "\n") + "\n"
	return os.WriteFile(filepath.Join(root, "test/programs/surface/released", commit+".txt"), []byte(text), 0o644)
}
