package config

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/config/keyfiles"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/kv"
)

// reloadMarker returns the path of a marker file that exists while a reload is pending. If this
// process dies between replacing the output file and reloading, the marker tells the next run to
// reload.
func (r *renderer) reloadMarker() (string, error) {
	target, _, err := r.file.Target()
	return keyfiles.Marker(target, "reload"), err
}

// claim reserves the output file for this command. Several 'concord template' processes can share
// the file only if they have the same template, flags and environment variables.
func (r *renderer) claim() error {
	target, _, err := r.file.Target()
	if err == nil {
		err = keyfiles.CheckOutside(target)
	}
	if err != nil {
		return err
	}
	if r.source == "" {
		r.source = fmt.Sprintf("%q", []any{
			r.text, r.template.Environment(), r.delimiters, r.datacenter, r.check, r.reload, r.access, r.env.Endpoints, r.env.ProfileVariables(),
		})
	}
	if err := r.reserved.Hold(target, r.source); errors.Is(err, keyfiles.ErrInUse) {
		return fmt.Errorf("%s is %w: a running 'concord template' writes it with another template, other flags or other environment variables",
			r.file.Path, err)
	}
	// Ignore other errors from locking the output file. The file may already be up to date. If it
	// must be written, that write reports the problem.
	return nil
}

// awaitTurn locks the output file against other processes; see [keyfiles.FileClaim.AwaitTurn]. Take
// this lock before reading the keys for [renderer.install]. Otherwise a slow process could
// overwrite the file with old values.
func (r *renderer) awaitTurn(ctx context.Context) (end func()) {
	_ = r.claim() // the directory can be new; install reports an error
	limited, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	end = r.reserved.AwaitTurn(limited)
	if limited.Err() == nil || ctx.Err() != nil {
		return end
	}
	end()
	fmt.Fprintf(r.env.Err, "note: the command waits for another 'concord template' that writes %s\n", r.file.Path)
	return r.reserved.AwaitTurn(ctx)
}

// removeLeftovers deletes the temporary files of a run that was killed, for example during its
// check. Call it only during the turn of this process.
func (r *renderer) removeLeftovers() {
	if target, _, err := r.file.Target(); err == nil { // install reports an error
		atomicfile.RemoveLeftovers(target)
	}
}

// install replaces the output file with the rendered template, if the two differ. The new content
// must first pass the user's --check command, if there is one.
func (r *renderer) install(ctx context.Context, output []byte, revision kv.Revision) error {
	marker, err := r.reloadMarker()
	if err := cmp.Or(err, r.claim()); err != nil {
		return err
	}
	marked := false
	changed, err := r.file.Replace(output, func(path string) error {
		if err := r.runCheck(ctx, path); err != nil || r.reload == "" {
			return err
		}
		f, err := os.OpenFile(marker, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if errors.Is(err, os.ErrExist) {
			return nil
		} else if err != nil {
			return err
		}
		marked = true
		return f.Close()
	})
	if err == nil && !changed && r.cache != nil && (!r.started || !bytes.Equal(output, r.accepted)) {
		// Run the user's --check command on the existing output file, which another process may
		// have written without a check. The template's keys may be cached only after the check has
		// passed.
		var target string
		if target, _, err = r.file.Target(); err == nil {
			err = r.runCheck(ctx, target)
		}
	}
	if err != nil {
		if marked {
			_ = os.Remove(marker) // a remaining marker causes only one more reload
		}
		return err
	}
	r.accepted = output
	if changed {
		r.replaced = true
		fmt.Fprintf(r.env.Err, "wrote %s at revision %d\n", r.file.Path, revision)
	}
	return nil
}

// hasOther reports whether the file has content that differs from output. An existing file that
// cannot be read counts as different.
func (r *renderer) hasOther(output []byte) bool {
	content, err := os.ReadFile(r.file.Path)
	if err != nil {
		return !errors.Is(err, os.ErrNotExist)
	}
	return len(content) > 0 && !bytes.Equal(content, output)
}

// reloadAndSave runs a pending --reload command, and then saves the template's keys in the cache
// file.
func (r *renderer) reloadAndSave(ctx context.Context) error {
	if err := r.reloadIfPending(ctx); err != nil {
		return err
	}
	// Save the keys that the template has read in the cache file, unless another process has
	// overwritten the rendered output in the meantime.
	if r.cache != nil && r.unsaved != nil && !r.hasOther(r.accepted) {
		r.cache.Save(r.unsaved)
	}
	r.unsaved = nil
	return nil
}

// reloadIfPending runs the command given with --reload if the output file was replaced, and the
// command has not succeeded since.
func (r *renderer) reloadIfPending(ctx context.Context) error {
	marker, err := r.reloadMarker()
	if err == nil {
		_, err = os.Lstat(marker)
	}
	if r.reload == "" || err != nil && !r.replaced { // install reports an invalid path
		return nil
	}
	if err := r.runCommand(ctx, "--reload", r.reload); err != nil {
		return fmt.Errorf("%s was replaced, but %w", r.file.Path, err)
	}
	r.replaced = false
	if err := os.Remove(marker); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// preview prints the rendered template instead of writing the output file. It then runs the user's
// --check command on a temporary copy. That copy is next to the output file, so that relative paths
// in it resolve as usual.
func (r *renderer) preview(ctx context.Context, text []byte) error {
	if _, err := r.env.Out.Write(text); err != nil || r.check == "" {
		return err
	}
	var target string
	if r.file.Path != "" {
		var err error
		if target, _, err = r.file.Target(); err != nil {
			return err
		}
	}
	f, err := os.CreateTemp(filepath.Dir(target), ".concord-*.tmp")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	_, err = f.Write(text)
	path, unknown := filepath.Abs(f.Name())
	if err := errors.Join(err, f.Close(), unknown); err != nil {
		return err
	}
	return r.runCheck(ctx, path)
}

func (r *renderer) runCheck(ctx context.Context, path string) error {
	if r.check == "" {
		return nil
	}
	// Also return the error of ctx, because a check command that handles a signal can exit with 0
	// before it is complete.
	return cmp.Or(r.runCommand(ctx, "--check", withPath(r.check, path)), ctx.Err())
}

// runCommand runs the shell command that the user gave in --check or --reload. Its output goes to
// standard error, because --dry-run uses standard output for the rendered template. If the command
// starts a daemon, the daemon keeps running.
func (r *renderer) runCommand(ctx context.Context, flag, command string) error {
	c := shellCommand{flag: flag, text: command, variables: r.env.ConnectionVariables(), out: r.env.Err, timeout: r.runTimeout}
	return c.run(context.WithoutCancel(ctx), func(limited context.Context, cmd *exec.Cmd) (childprocess.Status, error) {
		status, err := childprocess.Run(limited, cmd, childprocess.Options{Interrupted: ctx})
		// If Ctrl-C has killed the user's --reload command, raise the same signal in this process.
		// After a --check command, this process must first delete the temporary file.
		if flag == "--reload" {
			status.Raise()
		}
		cmdutil.ShareInterrupt(status)
		return status, err
	})
}
