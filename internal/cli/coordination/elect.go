package coordination

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

const electHelp = `Run a program on one machine at a time. Start the command on several machines. One machine
becomes the leader of the election NAME and runs the program. The other machines wait. If
the leader fails or loses its connection to the cluster, the next machine becomes the
leader. A machine that has lost the leadership stops its program and waits again. If the
program has begun to read a pipe or a file as its standard input, the command exits with 4 instead.

When the program ends, the command resigns and returns the exit code of the program. After a
failure, it first stops the processes that the program has started. After exit code 0, it waits
for those in the program's process group. A waiting machine ignores SIGHUP, the reload signal.
See 'concord lock --help' for the environment variables and the exit codes.

An election is a lock whose holder publishes a value, so 'concord lock ls' also lists
elections. Without PROGRAM, the command prints its key when this machine becomes the leader,
and remains the leader until you interrupt the command.

With --watch, the command prints the value of the current leader, and later the value of
each new leader. With --watch --limit 1, the exit code is 3 if there is no leader.`

type electOptions struct {
	value string
	watch bool
	limit flagvalue.NonNegative
	programOptions
}

// NewElectCommand returns the command 'concord elect'.
func NewElectCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts electOptions
	cmd := &cobra.Command{
		Use: "elect NAME [-- PROGRAM [ARG]...]", Short: "Run a program on one machine at a time", Long: electHelp,
		Example:     "  concord elect web -- ./serve\n  concord elect web --value 10.0.0.1:80 -- ./serve\n  concord elect --watch web",
		Args:        func(cmd *cobra.Command, args []string) error { _, _, err := cmdutil.ProgramArgs(cmd, args); return err },
		Annotations: cmdutil.Properties(cmdutil.Writes, cmdutil.LongRunning),
	}
	host, _ := os.Hostname() // empty if unknown
	flags := cmd.Flags()
	flags.StringVar(&opts.value, "value", host, "value that the leader publishes, for example its address")
	flagvalue.OnEmpty(flags, flagvalue.Accept, "value")
	flags.BoolVar(&opts.watch, "watch", false, "print the value of the current leader and of each new leader, until interrupted")
	flags.Var(&opts.limit, "limit", "with --watch: stop after this number of leaders; 0 means no limit, 1 prints only the current leader")
	opts.add(flags, "leadership")
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		name, program, err := cmdutil.ProgramArgs(cmd, args)
		switch {
		case err != nil:
			return err
		case !opts.watch && opts.limit > 0:
			err = usererr.Usagef("--limit requires --watch")
		case !opts.watch:
			err = opts.check()
		case len(program) > 0 || flags.Changed("value") || flags.Changed("ttl") || flags.Changed("on-lost"):
			err = usererr.Usagef("--watch only prints the leader: it cannot be combined with a program, --value, --ttl or --on-lost")
		}
		if err != nil {
			return err
		}
		if len(program) > 0 { // a reload goes to all machines, and must not end those that wait
			defer childprocess.IgnoreReloads()()
		}
		childprocess.Prepare()
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
			if err := checkConnection(ctx, c, name); err != nil {
				return err
			}
			e := coord.NewElection(c, name, coord.TTL(time.Duration(opts.ttl)))
			if opts.watch {
				return watchElection(ctx, &env.Printer, e, name, int64(opts.limit))
			}
			defer coord.CloseIdleLeases(ctx, c)
			return lead(ctx, env, c, e, &opts, name, program)
		})
	})
}

const campaignPause = time.Second

// lead runs the user's program while this process is the leader. If the leadership is lost, lead
// campaigns again and restarts the program. It returns when the program exits by itself.
func lead(
	ctx context.Context, env *cmdutil.Env, c *client.Client, e *coord.Election, opts *electOptions,
	name string, program []string,
) error {
	what := "election " + output.Printable([]byte(name))
	var restarts cmdutil.Restarts
	defer restarts.Close()
	for {
		l, err := e.Campaign(ctx, opts.value)
		if ctx.Err() != nil && err != nil {
			return clierr.Exit(exitInterrupted)
		}
		if err == nil {
			h := &holder{env: env, client: c, what: what, lock: l, options: &opts.programOptions, supervises: true}
			if len(program) == 0 {
				result := electResult{lockResult{name, l.Key(), int64(l.Token()), l.Lease().ID().String()}, opts.value}
				return h.untilInterrupted(ctx, result, l.Key())
			}
			cmd := h.command(program[0], program[1:]...)
			restarts.Prepare(cmd)
			err = h.run(ctx, cmd)
		}
		if !errors.Is(err, coord.ErrLost) && !retry.TemporaryOrFull(err) {
			return err
		}
		if reason := restarts.Check(); reason != nil {
			return fmt.Errorf("%w; the program was stopped, and %s", err, reason.Error())
		}
		fmt.Fprintf(env.Err, "%v; trying to become the leader again\n", err)
		if !retry.Sleep(ctx, campaignPause) {
			return clierr.Exit(exitInterrupted)
		}
	}
}

// electResult is the JSON output for a leader.
type electResult struct {
	lockResult
	Value string `json:"value"`
}

// watchElection prints each new leader until ctx ends or limit leaders were printed; 0 means no
// limit.
func watchElection(ctx context.Context, printer *cmdutil.Printer, e *coord.Election, name string, limit int64) error {
	var printed *coord.Leader
	for leader, err := range e.Observe(ctx) {
		switch {
		case ctx.Err() != nil:
			return nil // an interrupt is the normal end
		case errors.Is(err, kv.ErrRateLimited): // already reported
			continue
		case retry.Temporary(err):
			fmt.Fprintf(printer.Err, "no response from the cluster, trying again: %v\n", err)
			continue
		case err != nil:
			return err
		case printed != nil && *printed == leader: // Observe repeats the leader after an outage
			continue
		}
		if err := printLeader(printer, name, &leader); err != nil {
			return err
		}
		printed = &leader
		limit--
		if limit == 0 {
			if leader.Key == "" {
				return clierr.Exit(clierr.ExitNotFound)
			}
			return nil
		}
	}
	return nil
}

func printLeader(printer *cmdutil.Printer, name string, leader *coord.Leader) error {
	if printer.Format == "json" {
		return output.PrintJSONLine(printer.Out,
			electResult{lockResult{name, leader.Key, int64(leader.Token), leader.Lease.String()}, leader.Value})
	}
	if leader.Key == "" {
		fmt.Fprintln(printer.Err, "no leader")
		return nil
	}
	_, err := fmt.Fprintln(printer.Out, quote.OneLine(leader.Value))
	return err
}
