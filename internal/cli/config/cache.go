package config

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/config/keyfiles"
	"github.com/concord-kv/concord/internal/config/lastgood"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/kv"
)

const cacheUsage = "save the last good values in this file, and start with them if the cluster is unavailable or has invalid values"

// openCache opens the --cache file, or returns nil if path is empty. The last argument is the
// command's output file or directory, which must not overwrite the cache.
func openCache(env *cmdutil.Env, s kv.Store, path, subject, written string) (*lastgood.Cache, error) {
	if path == "" {
		return nil, nil
	}
	o := lastgood.Options{Path: path, Subject: subject, Report: func(message string) { fmt.Fprintf(env.Err, "note: %s\n", message) }}
	if p, _ := env.Profile(); p != nil {
		o.Cluster = p.ID()
	}
	if env.Timeout == 0 {
		o.Wait = lastgood.DefaultWait
	}
	cache, err := lastgood.Open(s, o)
	if err == nil {
		err = checkSeparate(path, written)
	}
	if err != nil {
		return nil, usererr.Usage(err, "For --cache, specify a new file in an existing directory.")
	}
	return cache, nil
}

// checkSeparate returns an error if a command's output could overwrite or delete the cache file at
// path. The argument "written" is the file or directory that the command writes.
func checkSeparate(path, written string) error {
	cache, _, err := atomicfile.Output{Path: path}.Target()
	if err != nil {
		return err
	}
	file, _, _ := atomicfile.Output{Path: filepath.Clean(written)}.Target() // fails for a directory
	dir, _ := os.Stat(written)
	if parent, _ := os.Stat(filepath.Dir(cache)); file == cache || os.SameFile(dir, parent) {
		return fmt.Errorf("use %s as the cache: the command replaces %s", path, written)
	}
	// Reject a cache file in any directory that 'concord run --files' manages, because that command
	// would delete it.
	return keyfiles.CheckOutside(cache)
}
