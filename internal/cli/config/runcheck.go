package config

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/config/keyfiles"
	"github.com/concord-kv/concord/internal/config/reload"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/sys/childprocess"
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
		r.revision, r.mayUseCache = snapshot.Revision(), true
		r.loop.Record(reload.Result{Keys: snapshot, Overridden: r.overridden, New: true})
		return nil
	}
	return r.loadCached(ctx, err)
}

// loadOld returns to the previous configuration after the program has failed with the current one. If this was the first start of the
// program, loadOld loads the configuration from the cache file instead. It returns an error if there is no older configuration.
func (r *runner) loadOld(ctx context.Context, cause error) error {
	previous, mayUseCache := r.previous, r.mayUseCache
	r.previous, r.mayUseCache = nil, false
	switch {
	case previous != nil:
		fmt.Fprintf(r.std.Err, "concord run: restart with the old configuration: %v\n", cause)
		r.entries = previous
		return nil
	case mayUseCache:
		return r.loadCached(ctx, cause)
	}
	return cause
}

func (r *runner) loadCached(ctx context.Context, cause error) error {
	return r.cache.Fallback(ctx, cause, func(saved *keymirror.Snapshot) (err error) {
		if r.entries, err = r.entriesOf(ctx, saved); err != nil {
			return err
		}
		r.revision, err = saved.Revision(), r.runCheck(ctx, r.entries)
		if r.files != "" {
			r.dir.BeforeRead() // also replace files that another command has written during this start
		}
		return err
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
		// The mode 0711 lets other users enter this directory, because the command of --check may run as any user that --owner and --mode
		// permit. Other users cannot list the directory, so they cannot discover the subdirectory with the random name.
		if err := os.Chmod(private, 0o711); err != nil {
			return fmt.Errorf("create the directory for --check: %w", err)
		}
		files := keyfiles.Files{Dir: filepath.Join(private, rand.Text()), Access: r.dir.Access}
		if err := files.Replace(entries, 0); err != nil {
			return fmt.Errorf("write the files for --check: %w", err)
		}
		check.text = withPath(check.text, files.Dir)
	}
	return check.run(ctx, childprocess.RunHelper)
}
