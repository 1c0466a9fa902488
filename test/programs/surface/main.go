// Command surface lists the commands, flags, variables, HTTP routes and metrics that the manual and
// the help of a released commit show, and replaces the list in the directory released. The tests of
// this package check that the current program has them all, unless the changelog names the break.
//
//	go -C test/programs run ./surface COMMIT
//
// Each line of the list describes one item:
//
//	command  PATH                       a command, or an alias of it
//	flag     PATH FLAG TYPE             a flag or its shorthand
//	setting  NAME                       a key of the settings file and its environment variable
//	variable NAME                       another environment variable
//	metric   NAME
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
	manual, err := readManual(source)
	if err != nil {
		return err
	}
	commands, commandErr := p.listCommands(ctx, manual)
	etcd, etcdErr := p.listEtcdFlags(ctx, source)
	api, apiErr := readAPI(source)
	metrics, metricsErr := readMetrics(source)
	if err := errors.Join(commandErr, etcdErr, apiErr, metricsErr); err != nil {
		return err
	}
	lines := slices.Concat(commands, etcd, api.list())
	for _, name := range metrics {
		lines = append(lines, "metric "+name)
	}
	slices.Sort(lines)
	text := strings.Join(slices.Compact(lines), "\n") + "\n"

	released := filepath.Join(root, "test/programs/surface/released")
	if err := os.RemoveAll(released); err != nil {
		return err
	}
	if err := os.Mkdir(released, 0o755); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(released, commit+".txt"), []byte(text), 0o644)
}
