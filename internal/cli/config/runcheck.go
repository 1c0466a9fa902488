package config

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/concord-kv/concord/internal/childprocess"
	"github.com/concord-kv/concord/internal/configfile"
	"github.com/concord-kv/concord/internal/keyfiles"
	"github.com/concord-kv/concord/internal/keymirror"
)

// loadFirst sets the configuration for the first start of the program, from the cluster or else from the cache.
func (r *runner) loadFirst(ctx context.Context) error {
	limited, cancel := r.cache.Limit(ctx)
	defer cancel()
	entries, snapshot, err := r.read(limited)
	if err == nil {
		r.entries = entries
		r.notePrefixes()
		err = r.runCheck(ctx, entries)
	}
	if err == nil {
		r.revision, r.unsaved = snapshot.Revision(), snapshot
	}
	return r.cache.Fallback(ctx, err, func(saved *keymirror.Snapshot) (err error) {
		if r.entries, err = r.entriesOf(ctx, saved); err != nil {
			return err
		}
		r.revision = saved.Revision()
		return r.runCheck(ctx, r.entries)
	})
}

// runCheck returns an error unless the program can receive the entries and the command of --check accepts them.
func (r *runner) runCheck(ctx context.Context, entries []configfile.Entry) error {
	variables, err := r.environment(entries)
	if err != nil || r.checkCommand == "" {
		return err
	}
	check := shellCommand{
		flag: "--check", text: r.checkCommand, variables: slices.Concat(r.profile, variables), out: r.std.Err, timeout: r.checkTimeout,
	}
	if r.files != "" {
		private, err := os.MkdirTemp("", "concord-check-")
		if err != nil {
			return fmt.Errorf("create the directory for --check: %w", err)
		}
		defer os.RemoveAll(private)
		files := keyfiles.Files{Dir: filepath.Join(private, "files"), Access: r.dir.Access}
		if err := files.Replace(entries, 0); err != nil {
			return fmt.Errorf("write the files for --check: %w", err)
		}
		check.text = withPath(check.text, files.Dir)
	}
	return check.run(ctx, childprocess.RunHelper)
}
