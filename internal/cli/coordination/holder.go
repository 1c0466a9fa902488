package coordination

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"time"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/withlock"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/childprocess"
)

type programOptions struct {
	ttl    flagvalue.TTL
	onLost string
}

// minLockTTL is the shortest TTL of a lock. It leaves enough time to stop the program before the
// lease expires.
const minLockTTL = time.Second

func (o *programOptions) add(flags *pflag.FlagSet, what string) {
	o.ttl = flagvalue.TTL(coord.DefaultTTL)
	flags.Var(&o.ttl, "ttl", "time after which another client can acquire the "+what+
		" if this machine fails. The program ends after 4/5 of this time without a connection")
	flags.StringVar(&o.onLost, "on-lost", "", "run this shell command after the "+what+" was lost and the program has ended")
}

func (o *programOptions) check() error {
	if time.Duration(o.ttl) < minLockTTL {
		return usererr.Usagef("invalid value %v for --ttl: must be at least %v", time.Duration(o.ttl), minLockTTL)
	}
	return nil
}

// programInfo contains the name of the program that runs while the lock is held. It omits the
// arguments of the program, because they can contain secrets.
type programInfo struct {
	Program string `json:"program"`
}

// holder runs the user's command as a child process while this process holds a lock.
type holder struct {
	env     *cmdutil.Env
	client  *client.Client
	what    string // the lock or election, for messages
	lock    *coord.Lock
	options *programOptions
	kept    string // for messages; default "the lock is held"
	quiet   bool   // a skipped run is not reported
	// supervises is true if a failure of the program also ends its background processes.
	supervises bool
	// notStarted, if not nil, is called before the release of the lock if the program was not
	// started.
	notStarted func()
	// succeeded, if not nil, is called before the release if the program has exited with 0 by
	// itself.
	succeeded func()
}

// run runs the program, and releases the lock after the whole process group of the program has
// ended. It returns an error that wraps [coord.ErrLost] if the lock was lost.
func (h *holder) run(ctx context.Context, cmd *exec.Cmd) error {
	defer childprocess.IgnoreReloads()()
	status, err := h.runCommand(cmd, childprocess.Options{Interrupted: ctx, Supervised: h.supervises})
	if err != nil && h.notStarted != nil {
		h.notStarted()
	}
	interrupted := ctx.Err() != nil || h.lock.Context().Err() != nil
	if status.Code == 0 && !interrupted && h.succeeded != nil {
		h.succeeded()
	}
	if lost := h.end(ctx); lost != nil {
		return lost
	}
	coord.CloseIdleLeases(ctx, h.client) // ProgramResult can end the process with a signal
	return cmdutil.ProgramResult(ctx, h.env.Streams, cmd.Args[0], status, err)
}

// runCommand runs cmd, and waits until its whole process group has ended. If the lock is lost
// first, it terminates the processes.
func (h *holder) runCommand(cmd *exec.Cmd, o childprocess.Options) (childprocess.Status, error) {
	program := cmd.Args[0]
	if err := checkInterpreter(cmd.Path); err != nil && cmd.Err == nil {
		cmd.Err = err
	}
	o.Deadline, o.WholeGroup, o.OnRemaining = h.killTime, true, func() {
		fmt.Fprintf(h.env.Err, "%s: %s has ended, but processes that it started are still running; %s until they end\n",
			h.what, program, cmp.Or(h.kept, "the lock is held"))
	}
	h.awaitLoss() // the program must not start with a lease that has just expired
	defer h.awaitLoss()
	return childprocess.Run(h.lock.Context(), cmd, o)
}

// awaitLoss gives the lock up to a second to notice that its lease has expired, for example after
// this process was suspended. Call it before checking whether the lock was lost.
func (h *holder) awaitLoss() {
	if time.Now().After(h.lock.Lease().Deadline()) {
		select {
		case <-h.lock.Context().Done():
		case <-time.After(time.Second): // a renewal has succeeded at the last moment
		}
	}
}

// killTime returns when to kill the user's program if the lease cannot be renewed.
func (h *holder) killTime() time.Time {
	deadline, expires := h.lock.Lease().Deadline(), h.lock.Lease().Expires()
	// Leave a safety margin. The program must be gone when the lease expires, because another
	// client can then take the lock.
	return deadline.Add(expires.Sub(deadline) * 3 / 4)
}

// untilInterrupted prints the result of the command. It then holds the lock until ctx ends or the
// lock is lost.
func (h *holder) untilInterrupted(ctx context.Context, result any, value string) error {
	err := h.env.PrintValue(result, value)
	if err == nil {
		select {
		case <-ctx.Done():
		case <-h.lock.Context().Done():
		}
	}
	return errors.Join(h.end(ctx), err)
}

// releaseTimeout limits the release of a lock. After a timeout, the lock expires with its lease.
const releaseTimeout = 5 * time.Second

// end releases the lock. If the lock was lost, end runs the command of --on-lost and returns an
// error.
func (h *holder) end(ctx context.Context) error {
	lost := context.Cause(h.lock.Context())
	if lost != nil {
		h.runOnLost(ctx)
	}
	limit := releaseTimeout
	if lost != nil {
		limit = time.Second // the lease expires soon, or does not exist
	}
	release, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
	defer cancel()
	if err := h.lock.Release(release); err != nil && lost == nil {
		left := max(0, time.Until(h.lock.Lease().Expires())).Round(time.Second)
		fmt.Fprintf(h.env.Err, "%s: not released, but other clients can acquire it in at most %v: %v\n", h.what, left, err)
	}
	if lost == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", h.what, lost)
}

func (h *holder) runOnLost(ctx context.Context) {
	if h.options.onLost == "" {
		return
	}
	name, args := cmdutil.ShellCommand(h.options.onLost)
	cmd := h.command(name, args...)
	status, err := childprocess.Run(context.WithoutCancel(ctx), cmd, childprocess.Options{Interrupted: ctx})
	if err != nil || status.Code != 0 {
		fmt.Fprintf(h.env.Err, "%s: the command of --on-lost failed with exit code %d\n", h.what, status.Code)
	}
}

// command returns a command whose environment contains the connection flags, and the lock's key and
// fencing token.
func (h *holder) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(name, args...)
	cmd.Env = append(os.Environ(), h.env.ConnectionVariables()...)
	cmd.Env = append(cmd.Env, h.env.MembersVariable(h.lock.Context(), h.client))
	cmd.Env = append(cmd.Env, withlock.LockVariable+"="+h.lock.Key(),
		withlock.FenceVariable+"="+strconv.FormatInt(int64(h.lock.Token()), 10))
	cmd.Stdin, cmd.Stdout, cmd.Stderr = h.env.In, h.env.Out, h.env.Err
	return cmd
}
