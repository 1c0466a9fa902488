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
	"github.com/concord-kv/concord/kv"
)

// loadFirst loads the configuration for the first start of the child process. It reads from the
// cluster, and falls back to the cache file.
func (r *runner) loadFirst(ctx context.Context) error {
	limited, cancel := r.cache.Limit(ctx)
	defer cancel()
	entries, snapshot, err := r.read(limited)
	hasResponded := !snapshot.Failed() && (err == nil || kv.CodeOf(err) != kv.PermissionDenied)
	if hasResponded {
		if err := r.turn.checkPermission(limited); err != nil {
			return err
		}
	}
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

// loadOld switches back to an older configuration after the child process has failed. It returns an
// error if there is none.
func (r *runner) loadOld(ctx context.Context, cause error) error {
	previous, mayUseCache := r.previous, r.mayUseCache
	r.previous, r.mayUseCache = nil, false
	switch {
	case previous != nil:
		fmt.Fprintf(r.std.Err, "concord run: restart with the old configuration: %v\n", cause)
		r.entries = previous
		return nil
	case mayUseCache:
		// The child failed at its first start, so only the cache file can hold an older
		// configuration.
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

// runCheck validates a configuration before the child process receives it. The entries must be
// valid as environment variables or files. If --check names a command, that command must also
// succeed.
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
		// Let other users enter this directory, but not list it. The --check command may run as
		// another user; see --owner and --mode.
		if err := os.Chmod(private, 0o711); err != nil {
			return fmt.Errorf("create the directory for --check: %w", err)
		}
		// The random name hides the files from other users, who cannot list the parent directory.
		files := keyfiles.Files{Dir: filepath.Join(private, rand.Text()), Access: r.dir.Access}
		if err := files.Replace(entries, 0); err != nil {
			return fmt.Errorf("write the files for --check: %w", err)
		}
		check.text = withPath(check.text, files.Dir)
	}
	return check.run(ctx, childprocess.RunHelper)
}
