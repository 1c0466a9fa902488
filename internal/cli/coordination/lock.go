package coordination

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/cli/withlock"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

const lockHelp = `Run a program while holding a lock. Only one client at a time holds the lock NAME. The
other clients wait, and acquire the lock in the order of their requests. The command
returns the exit code of the program.

The lock is lost if, for example, the connection to the cluster is interrupted for too
long. The command then sends SIGTERM and later SIGKILL to the program and all processes
that it started. These processes end before another client can acquire the lock. The
command forwards signals to the program, and releases the lock when the program has ended.
Only a normal exit of the program leaves its daemons running.

With --once-per 24h, the program runs on only one of the machines whose cron starts the
command. The others exit with 0, and print the reason unless --quiet is set. A run that fails
also counts for its period, but a program that cannot start does not. The key NAME.once-per
stores the last run; delete it to permit another run. Without --wait, a command that still
waits for the lock gives up when the start of a later period waits too.

Without PROGRAM, the command prints the key of the lock and holds the lock until it is
interrupted.

The program receives two environment variables: CONCORD_LOCK is the key of the lock, and
CONCORD_FENCE is the fencing token, a number that increases with each new holder. 'concord
put --with-lock NAME' uses both variables, and writes nothing if the lock is lost. The
program also receives the connection flags as variables, except for passwords and tokens.

Additional exit codes:
  4    the lock was not acquired (--try, --wait, --once-per), or it was lost, or 'concord run',
       'elect' or 'queue work' repeats a run of --once-per that has not succeeded
  5    no member responds at the start, or the cluster has no leader (--try, --wait)
  126  the program cannot be executed
  127  the program was not found
  130  interrupted before the program was started`

// lockOptions contains the flags of 'concord lock'.
type lockOptions struct {
	slots         flagvalue.NonNegative
	shared, try   bool
	quiet         bool
	wait, oncePer time.Duration
	programOptions
}

// NewLockCommand returns the command 'concord lock'.
func NewLockCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts lockOptions
	cmd := &cobra.Command{
		Use: "lock NAME [-- PROGRAM [ARG]...]", Short: "Run a program while holding a lock", Long: lockHelp,
		Example: "  concord lock deploy -- ./deploy.sh\n  concord lock backup --once-per 24h -- ./backup.sh\n" +
			"  concord lock download --slots 3 -- curl -O https://example.com/file\n  concord lock ls",
		Args:        func(cmd *cobra.Command, args []string) error { _, _, err := cmdutil.ProgramArgs(cmd, args); return err },
		Annotations: cmdutil.Properties(cmdutil.Writes, cmdutil.LongRunning),
	}
	flags := cmd.Flags()
	flags.Var(&opts.slots, "slots", "let this number of clients hold the lock at the same time")
	flags.BoolVar(&opts.shared, "shared", false, "share the lock with other clients that use --shared")
	flags.BoolVar(&opts.try, "try", false, "do not wait if another client holds the lock; the exit code is then 4")
	flags.Var(duration.Flag(&opts.wait, 0), "wait",
		"maximum time to wait for the lock (default: no limit); after this time, the exit code is 4")
	flags.Var(duration.Flag(&opts.oncePer, 0), "once-per",
		"skip the program if a client has already started it in this period, such as 24h")
	flags.BoolVar(&opts.quiet, "quiet", false, "do not report that the command waits for the lock or skips the program; for cron")
	opts.add(flags, "lock")
	env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		name, program, err := cmdutil.ProgramArgs(cmd, args)
		if err == nil {
			err = opts.check(cmd, program)
		}
		if err != nil {
			return err
		}
		return runLock(ctx, env, &opts, name, program)
	})
	cmd.AddCommand(newLockListCommand(std), newLockBreakCommand(std))
	return cmd
}

func (o *lockOptions) check(cmd *cobra.Command, program []string) error {
	flags := cmd.Flags()
	switch {
	case flags.Changed("slots") && o.slots == 0:
		return usererr.Usagef("invalid value 0 for --slots: must be at least 1")
	case o.shared && flags.Changed("slots"):
		return usererr.Usagef("--shared and --slots cannot be combined")
	case o.try && flags.Changed("wait"):
		return usererr.Usagef("--try and --wait cannot be combined")
	case flags.Changed("wait") && o.wait <= 0:
		return usererr.Usagef("invalid value %v for --wait: must be positive; --try does not wait", o.wait)
	case flags.Changed("once-per") && o.oncePer < time.Second:
		return usererr.Usagef("invalid value %v for --once-per: must be at least 1s", o.oncePer)
	case o.oncePer > 0 && (o.shared || flags.Changed("slots")):
		return usererr.Usagef("--once-per cannot be combined with --shared or --slots")
	case o.oncePer > 0 && len(program) == 0:
		return usererr.Usage(errors.New("--once-per needs a program; nothing was done"), "Write -- and the program after the flags.")
	}
	return o.programOptions.check()
}

func (o *lockOptions) coordOptions(program []string) []coord.Option {
	opts := []coord.Option{coord.TTL(time.Duration(o.ttl))}
	if len(program) > 0 {
		opts = append(opts, coord.Info(programInfo{program[0]}))
	}
	if o.shared {
		opts = append(opts, coord.Shared())
	}
	if o.slots > 0 {
		opts = append(opts, coord.Slots(int(o.slots)))
	}
	if o.try {
		opts = append(opts, coord.Try())
	}
	return opts
}

func runLock(ctx context.Context, env *cmdutil.Env, opts *lockOptions, name string, program []string) error {
	plan := newOncePerSchedule(name, opts.oncePer) // before the connection, which can take time
	plan.yields = opts.wait == 0
	childprocess.Prepare()
	return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		if err := checkConnection(ctx, c, name); err != nil {
			return err
		}
		defer coord.CloseIdleLeases(ctx, c)
		h := &holder{env: env, client: c, what: "lock " + output.Printable([]byte(name)), options: &opts.programOptions}
		acquire := func(ctx context.Context) (err error) {
			if h.lock, err = acquireLock(ctx, env.Streams, c, opts, name, program); err != nil {
				return fmt.Errorf("%s: %w", h.what, err)
			}
			return nil
		}
		if opts.oncePer > 0 {
			h.quiet = opts.quiet
			return h.runIfDue(ctx, c, plan, acquire, program)
		}
		if err := acquire(ctx); err != nil {
			return err
		}
		if l := h.lock; len(program) == 0 {
			return h.untilInterrupted(ctx, lockResult{name, l.Key(), int64(l.Token()), l.Lease().ID().String()}, l.Key())
		}
		return h.run(ctx, h.command(program[0], program[1:]...))
	})
}

type lockResult struct {
	Name  string `json:"name"`
	Key   string `json:"key"`
	Token int64  `json:"token"`
	Lease string `json:"lease"`
}

// checkConnection returns an error if no member responds. Without this check, package coord would
// retry for the whole TTL of the lease before the command fails.
func checkConnection(ctx context.Context, s kv.Store, name string) error {
	return cmdutil.CheckConnection(ctx, s, []byte(name+"/"))
}

func acquireLock(
	ctx context.Context, std cmdutil.Streams, s kv.Store, opts *lockOptions, name string, program []string,
) (*coord.Lock, error) {
	var explaining sync.WaitGroup
	defer explaining.Wait()
	limited, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	if opts.wait > 0 {
		var cancel context.CancelFunc
		limited, cancel = context.WithTimeout(limited, opts.wait)
		defer cancel()
	}
	explaining.Go(func() {
		if err := explainWait(limited, std, s, opts, name); err != nil {
			giveUp(err)
		}
	})
	l, err := coord.Acquire(limited, s, name, append(opts.coordOptions(program), coord.KeepWaiting(), logTo(std))...)
	switch {
	case err == nil:
		return l, nil
	case ctx.Err() != nil:
		return nil, clierr.Exit(exitInterrupted)
	case errors.Is(context.Cause(limited), errHeldByParent):
		return nil, usererr.WithHint(errHeldByParent, "Remove the inner 'concord lock', or give it another name.")
	case limited.Err() != nil:
		reason := cmp.Or(cmdutil.CheckQuorum(ctx, s, []byte(name+"/")), retry.Throttled(ctx), error(coord.ErrHeld))
		err = fmt.Errorf("the lock was not acquired within %v: %w", opts.wait, reason)
	case errors.Is(err, coord.ErrLost): // only with --try
		err = kv.Errorf(kv.FailedPrecondition, "the lock was not acquired, because the lease of this client has ended")
	}
	if errors.Is(err, coord.ErrHeld) {
		err = withHolderHint(err, name)
	}
	return nil, err
}

func withHolderHint(err error, name string) error {
	return usererr.WithHint(err, "'concord lock ls "+quote.Shell(name)+"' shows the holder.")
}

var errHeldByParent = fmt.Errorf("%w, which has started this command and waits for its end", coord.ErrHeld)

// explainDelay is how long a command waits silently for a lock. After that, it tells the user why
// it is waiting.
const explainDelay = time.Second

// explainWait prints the holder of a lock for which the command waits. It returns errHeldByParent
// if a parent process of this command holds the lock, because the wait would then never end.
func explainWait(ctx context.Context, std cmdutil.Streams, s kv.Store, opts *lockOptions, name string) error {
	limitedScript := opts.wait > 0 && !output.IsTerminal(std.Err)
	silent := opts.quiet || opts.try || limitedScript
	parent := os.Getenv(withlock.LockVariable)
	if silent && parent == "" || !retry.Sleep(ctx, explainDelay) {
		return nil
	}
	reading, cancel := context.WithTimeout(ctx, explainDelay)
	defer cancel()
	holders, _ := listHolders(reading, s, name) // without a leader, the holder is unknown
	heldByParent := slices.ContainsFunc(holders, func(l coord.LockInfo) bool { return l.Key == parent })
	if heldByParent && opts.slots <= 1 {
		return errHeldByParent
	}
	if silent || ctx.Err() != nil {
		return nil
	}
	line := "lock " + output.Printable([]byte(name)) + ": waiting"
	if len(holders) > 0 {
		line += " for " + describeHolder(&holders[0])
	}
	if opts.wait == 0 {
		line += "; --wait limits the time"
	}
	fmt.Fprintln(std.Err, line)
	return nil
}

// exitInterrupted is the exit code after Ctrl-C, as shells report it.
const exitInterrupted = 130
