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
	"github.com/concord-kv/concord/internal/text/quote"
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
	r.loop, l.Update, l.Spread, l.Settle = l, r.update, r.randomDelay, cmp.Or(r.settle, defaultSettle)
	// The first --signal waits too: it would kill a program that has not yet installed its handler.
	l.OneAtATime = r.settle > 0 || r.signal != ""
	l.Reporter.Update(func(state *kv.ConfigReader) { state.Prefixes = r.prefixes })
	l.Good = func(s *keymirror.Snapshot) {
		r.previous, r.mayUseCache = r.entries, false
		l.OneAtATime = r.settle > 0
		if s != nil {
			r.cache.Save(s)
		}
		r.passTurn()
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

// passTurn lets the next instance continue, unless the newest values have failed here. They would
// then fail there too.
func (r *runner) passTurn() {
	if r.failed == nil {
		r.turn.release()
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
	case ctx.Err() != nil || status.StopRequested:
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
	case failure.notReady:
		return true, r.restartWithOld(ctx, failure.err)
	case failure.err != nil && r.settle > 0:
		if r.restartWithOld(ctx, failure.err) == nil {
			return true, nil
		}
		r.loop.Reporter.Close(true)
	case failure.err != nil && r.wasChanged:
		r.loop.Print(failure.err.Error())
	}
	if err != nil && ctx.Err() == nil {
		fmt.Fprintf(r.std.Err, "concord: start %s: %v\n", r.program[0], err)
	}
	r.turn.close(ctx) // Raise can end this process
	status.Raise()
	if status.Code == 0 && failure.err != nil && status.RemainingStopped { // an outer command must not count a job as done
		return false, errors.New("the program has exited with 0, but its remaining processes were stopped")
	}
	if status.Code == 0 {
		return false, nil
	}
	return false, clierr.Exit(status.Code)
}

// valueFailure says why the values of a program have not become good. It is zero if they have not
// failed.
type valueFailure struct {
	err      error
	notReady bool // err comes from --ready; otherwise the program has ended too early
}

// supervise runs the child process, and follows configuration changes in the meantime. It stops the
// child if a change requires a restart, or if the child does not become ready.
func (r *runner) supervise(ctx context.Context, env []string) (_ childprocess.Status, failure valueFailure, _ error) {
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	// The loop ends with the program, because a background process does not prove values good.
	alive, setExited := context.WithCancel(running)
	defer setExited()
	watching, endWatch := context.WithCancel(ctx)
	defer endWatch()
	var follower sync.WaitGroup
	follow := func() {
		r.loop.Started()
		if err := r.loop.Run(watching); err != nil {
			failure = valueFailure{err: err, notReady: true}
		}
		if failure.err != nil || r.restarts {
			stop()
			return
		}
		if alive.Err() == nil { // after a stop signal, the program can run for any time
			r.turn.release()
		}
		r.reportIgnoredChange(alive)
	}
	o := childprocess.Options{Grace: r.grace, Interrupted: ctx, Supervised: true, FollowsInner: true, Signals: r.signals}
	o.OnStart = func() { follower.Go(follow) }
	o.OnExit = func() {
		setExited()
		endWatch()
	}
	o.OnResult = func(status childprocess.Status) {
		follower.Wait()
		failure = r.recordEnd(ctx, status, failure)
		if failure.err != nil {
			stop()
		}
	}
	if r.settle > 0 || r.report != "" {
		// With BeforeStop, Ctrl-C reaches this process. Otherwise it would look like a failure of
		// the values if the program handles it.
		o.BeforeStop = endWatch
	}
	cmd := exec.Command(r.program[0], r.program[1:]...)
	cmd.Env = slices.Concat(os.Environ(), r.profile, env)
	cmd.Stdin, cmd.Stdout, cmd.Stderr, r.restarts = r.std.In, r.std.Out, r.std.Err, false
	restartsAtChange := !r.once && r.signal == ""
	mayRestart := r.settle > 0 || restartsAtChange
	if mayRestart {
		r.starts.Prepare(cmd)
	}
	status, err := childprocess.Run(running, cmd, o)
	return status, failure, err
}

// reportIgnoredChange prints a line if a key changes while the program still runs after a stop
// signal. Some programs never stop: Java only prints its threads at SIGQUIT.
func (r *runner) reportIgnoredChange(alive context.Context) {
	select {
	case <-alive.Done():
	case <-r.loop.Changed:
		if alive.Err() == nil {
			r.loop.Print("changes are ignored, because the program has received a stop signal")
		} else {
			r.keys.SetChanged() // for the next start of the program
		}
	}
}

// recordEnd decides what the end of the program says about its values, and withdraws the report
// unless the program may start again. failure is the result of the loop.
func (r *runner) recordEnd(ctx context.Context, status childprocess.Status, failure valueFailure) valueFailure {
	switch {
	case ctx.Err() != nil || status.StopRequested:
		r.loop.Reporter.Close(false)
		return valueFailure{}
	case r.restarts || failure.err != nil:
		return failure
	case !r.loop.Settling():
	case status.Code != 0:
		failure.err = fmt.Errorf("the program has failed with exit code %d", status.Code)
	case r.wasChanged:
		failure.err = errors.New("the program has ended just after the change, with exit code 0")
	default: // a job that has finished
		failure.err = r.loop.CheckReady(ctx)
		failure.notReady = failure.err != nil
	}
	if failure.err != nil {
		r.loop.Reject(failure.err.Error())
	}
	mayRollBack := failure.err != nil && r.settle > 0
	if !mayRollBack {
		r.loop.Reporter.Close(failure.err != nil || status.Code != 0)
	}
	return failure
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
	if r.turn != nil && r.turn.held() {
		fmt.Fprintf(r.std.Err, "note: this instance keeps its turn until its values change, or until 'concord lock break %s'\n",
			quote.Shell(r.inTurn))
	}
	fmt.Fprintln(r.std.Err, "note: if the cause was temporary, restart 'concord run' to try the same values again")
	return nil
}

// update reads the configuration from the store. If it has changed and is valid, update passes it
// to the child process, or requests the turn to do so.
func (r *runner) update(ctx context.Context) (result reload.Result) {
	// Only a read that begins during the turn is sure to see the undo that has freed the turn.
	readsInTurn := r.turn.held()
	entries, snapshot, err := r.read(ctx)
	if err != nil && kv.CodeOf(err) == kv.Unavailable { // cmdutil.ReportOutages reports it
		return result
	} else if err != nil && (snapshot.Failed() || kv.CodeOf(err) == kv.PermissionDenied) {
		r.passTurn()
		return reload.Result{Problem: "the new configuration cannot be read yet; the program continues: " + err.Error()}
	}
	reject := func(reason string, err error, repeat bool) reload.Result {
		r.passTurn()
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
	if !readsInTurn || !r.turn.held() {
		if r.turn.request(ctx) {
			fmt.Fprintf(r.std.Err, "concord run: waiting for the turn after a change at revision %d\n", revision)
		}
		return reload.Result{Keys: snapshot, Waiting: true}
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
