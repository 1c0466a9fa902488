package config

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/config/reload"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/kv"
)

// defaultSettle applies if --settle is not set. A configuration counts as good after the child
// process has run with it for this long. It is then cached, and reported to the cluster as
// accepted.
const defaultSettle = 3 * time.Second

// The reasons that this process reports to the cluster when it rejects a configuration change. They
// replace the actual errors, which can contain key names and values.
const (
	reasonMissing = "the keys are missing"
	reasonKeys    = "the keys cannot be variables or files"
	reasonCheck   = "the command of --check cannot run"
	reasonFiles   = "the files cannot be written"
	reasonRestart = "the program cannot be restarted"
)

func (r *runner) setLoop(l *reload.Loop) {
	r.loop, l.Update, l.Spread, l.Settle, l.OneAtATime = l, r.update, r.randomDelay, cmp.Or(r.settle, defaultSettle), r.settle > 0
	l.Reporter.Update(func(state *kv.ConfigReader) { state.Prefixes = r.prefixes })
	l.Good = func(s *keymirror.Snapshot) {
		r.previous, r.mayUseCache = r.entries, false
		if s != nil {
			r.cache.Save(s)
		}
	}
	if r.ready != "" {
		l.Ready = func(ctx context.Context) error {
			variables, _ := r.environment(r.entries) // cannot fail: the program has started with these entries
			c := shellCommand{
				flag: "--ready", text: r.ready, variables: slices.Concat(r.profile, variables), out: r.std.Err, timeout: r.checkTimeout,
			}
			return c.run(ctx, childprocess.RunHelper)
		}
	}
}

// run runs the user's program until it exits, and restarts it when the configuration changes.
func (r *runner) run(ctx context.Context) error {
	var unwritten map[string]string // the last values whose files could not be written
	for {
		env, err := r.environment(r.entries)
		if err == nil {
			err = r.writeFiles()
		}
		again := true
		if err == nil {
			again, err = r.runOnce(ctx, env)
		} else {
			// Writing the files has failed, perhaps because the disk is full. Each retry restarts
			// the child process, so allow only one retry per configuration.
			if values := r.received(r.entries); !maps.Equal(values, unwritten) {
				unwritten = values
				r.keys.SetChanged()
			}
			r.loop.Reject(reportedReason(reasonFiles, err))
			err = r.loadOld(ctx, err)
		}
		if err != nil || !again {
			return err
		}
	}
}

// runOnce starts the program once and waits for its end. again is true if the caller must restart
// the program.
func (r *runner) runOnce(ctx context.Context, env []string) (again bool, _ error) {
	entries := r.entries
	status, failure, err := r.supervise(ctx, env)
	switch {
	case ctx.Err() != nil || status.KeyPressed:
	case errors.Is(err, syscall.E2BIG):
		if err = r.returnToOld(ctx, errors.New("the values are too large for environment variables; use --files")); err == nil {
			return true, nil
		}
	case err != nil:
	case r.restarts:
		if err := r.starts.Check(); err != nil { // the program has read its input while it stopped
			r.loop.Reject(reasonRestart)
			return false, usererr.WithHint(fmt.Errorf("the program was stopped after a change, but %w", err), "With --once, it runs to its end.")
		}
		if r.settle == 0 {
			r.previous, r.mayUseCache = entries, false
		}
		return true, nil
	case failure != nil:
		return true, r.restartWithOld(ctx, failure)
	case status.Code == 0 && r.loop.Settling() && !r.wasChanged: // a job that has finished
		failure = r.loop.CheckReady(ctx)
		if failure != nil {
			return true, r.restartWithOld(ctx, failure)
		}
	case r.loop.Settling():
		failure = fmt.Errorf("the program has failed with exit code %d", status.Code)
		if status.Code == 0 {
			failure = errors.New("the program has ended just after the change, with exit code 0")
		}
		r.loop.Reject(failure.Error())
		if r.settle > 0 && r.restartWithOld(ctx, failure) == nil {
			return true, nil
		}
		r.loop.Reporter.Close(true)
	}
	if err != nil && ctx.Err() == nil {
		fmt.Fprintf(r.std.Err, "concord: start %s: %v\n", r.program[0], err)
	}
	if status.KeyPressed { // close the reporter now, because Raise below ends this process
		r.loop.Reporter.Close(false)
	}
	status.Raise()
	if status.Code == 0 {
		return false, nil
	}
	return false, clierr.Exit(status.Code)
}

// supervise runs the child process, and follows configuration changes in the meantime. It stops the
// child if a change requires a restart, or if the child does not become ready.
func (r *runner) supervise(ctx context.Context, env []string) (_ childprocess.Status, notReady, _ error) {
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	watching, endWatch := context.WithCancel(ctx)
	var follower sync.WaitGroup
	follow := func() {
		r.loop.Started()
		notReady = r.loop.Run(watching)
		if notReady != nil || r.restarts {
			stop()
		}
	}
	cmd := exec.Command(r.program[0], r.program[1:]...)
	cmd.Env = slices.Concat(os.Environ(), r.profile, env)
	cmd.Stdin, cmd.Stdout, cmd.Stderr, r.restarts = r.std.In, r.std.Out, r.std.Err, false
	restartsAtChange := !r.once && r.signal == ""
	mayRestart := r.settle > 0 || restartsAtChange
	if mayRestart {
		r.starts.Prepare(cmd)
	}
	status, err := childprocess.Run(running, cmd, childprocess.Options{
		Grace: r.grace, Interrupted: ctx, Reloads: true, Signals: r.signals, OnStart: func() { follower.Go(follow) },
		CleanAfterFailure: r.settle > 0, WholeGroup: childprocess.IsBelowLock(),
	})
	endWatch()
	follower.Wait()
	return status, notReady, err
}

// restartWithOld is like returnToOld, for a program that has run.
func (r *runner) restartWithOld(ctx context.Context, cause error) error {
	if err := r.starts.Check(); err != nil {
		r.loop.Reject(cause.Error())
		fmt.Fprintf(r.std.Err, "concord run: the program does not return to an old configuration: %v\n", err)
		return cause
	}
	return r.returnToOld(ctx, cause)
}

// returnToOld goes back to the old configuration after the child process has failed. The given
// error is sent to the cluster, so it must not contain configuration values.
func (r *runner) returnToOld(ctx context.Context, cause error) error {
	// Remember the bad configuration, so that it is not tried again until a key changes.
	r.failed, r.failure = r.received(r.entries), cause
	r.loop.Reject(cause.Error())
	if err := r.loadOld(ctx, cause); err != nil {
		return err
	}
	fmt.Fprintln(r.std.Err, "note: if the cause was temporary, restart 'concord run' to try the same values again")
	return nil
}

// update reads the configuration from the store. If it has changed and is valid, update passes it
// to the child process.
func (r *runner) update(ctx context.Context) (result reload.Result) {
	entries, snapshot, err := r.read(ctx)
	if err != nil && kv.CodeOf(err) == kv.Unavailable { // cmdutil.ReportOutages reports it
		return result
	} else if err != nil && (snapshot.Failed() || kv.CodeOf(err) == kv.PermissionDenied) {
		return reload.Result{Problem: "the new configuration cannot be read yet; the program continues: " + err.Error()}
	}
	reject := func(reason string, err error, repeat bool) reload.Result {
		problem := "the program continues with the old configuration: " + withoutTemporaryName(err)
		return reload.Result{Keys: snapshot, Reason: reportedReason(reason, err), Problem: problem, Repeat: repeat}
	}
	if err == nil {
		_, err = r.environment(entries)
	}
	if errors.Is(err, kv.ErrKeyNotFound) {
		return reject(reasonMissing, err, false)
	} else if err != nil {
		return reject(reasonKeys, err, false)
	}
	values, revision := r.received(entries), snapshot.Revision()
	same := maps.Equal(values, r.received(r.entries))
	if !same && maps.Equal(values, r.failed) {
		return reject(r.failure.Error(), r.failure, false)
	}
	r.failed = nil
	if !same {
		err = r.runCheck(ctx, entries)
	} else if r.files == "" || !r.dir.Outdated(r.entries, revision) {
		return reload.Result{Keys: snapshot, Overridden: r.overridden}
	}
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return reject(reasonCheck, err, true)
	}
	if err := r.starts.Check(); err != nil && r.signal == "" {
		return reject(reasonRestart, fmt.Errorf("%w; the keys have changed at revision %d", err, revision), false)
	}
	if err := r.prepareFiles(entries, revision); err != nil {
		return reject(reasonFiles, err, true)
	}
	r.entries, r.revision = entries, revision
	r.restarts, r.wasChanged = r.signal == "", true
	if r.restarts {
		fmt.Fprintf(r.std.Err, "concord run: restart after a change at revision %d\n", revision)
	} else {
		select {
		case r.signals <- r.reload:
		default: // the program has yet to receive the previous signal
		}
	}
	return reload.Result{Keys: snapshot, Overridden: r.overridden, New: true, Restart: r.restarts}
}
