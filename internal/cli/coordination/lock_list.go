package coordination

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

// errReservedName means that the first argument of 'concord lock' is the name of a subcommand.
var errReservedName = errors.New("a lock cannot have the name of a subcommand (ls, break); nothing was done")

type jsonLock struct {
	coord.LockInfo
	Lease string `json:"lease"`
}

func newLockListCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "ls [PREFIX]", Short: "List the locks and elections with their holders and waiting clients",
		Long: "List the locks and elections whose name starts with PREFIX, with the clients that hold\n" +
			"them and the clients that wait, in the order in which they acquire the lock. The command\n" +
			"also lists the locks of etcdctl and other etcd clients, but not their start time and host.",
		Example: "  concord lock ls\n  concord lock ls deploy -o json", Aliases: []string{"list"},
		Args: func(cmd *cobra.Command, args []string) error {
			if cmd.ArgsLenAtDash() >= 0 {
				return usererr.Usage(errReservedName, "Choose another name for the lock.")
			}
			return cobra.MaximumNArgs(1)(cmd, args)
		},
	}
	return env.Command(cmd, []string{"table", "json", "jsonl"}, func(ctx context.Context, args []string) error {
		if err := cmdutil.CheckKeys(cmd.Flags(), 0, len(args)); err != nil {
			return err
		}
		prefix := ""
		if len(args) > 0 {
			prefix = args[0]
		}
		return env.WithStore(ctx, func(ctx context.Context, s kv.Store) error {
			all, err := coord.List(ctx, s, prefix)
			if err != nil {
				return err
			}
			return printLocks(&env.Printer, all)
		})
	})
}

func printLocks(printer *cmdutil.Printer, all []coord.LockInfo) error {
	locks := make([]jsonLock, len(all))
	rows := make([][]string, len(all))
	for i, l := range all {
		locks[i] = jsonLock{l, l.Lease.String()}
		state, started := "waits", "-"
		if l.Held {
			state = "holds"
		}
		if !l.Started.IsZero() {
			started = l.Started.Local().Format(time.DateTime)
		}
		mode := l.Mode
		if l.Slots > 0 {
			mode = strconv.Itoa(l.Slots) + " slots"
		}
		rows[i] = []string{
			l.Name, state, mode, l.Lease.String(), started, output.OrDash(l.Host), output.OrDash(l.Address), output.OrDash(lockProgram(&l)),
		}
	}
	switch printer.Format {
	case "json":
		return output.PrintJSON(printer.Out, map[string]any{"locks": locks})
	case "jsonl":
		return output.PrintJSONLines(printer.Out, locks)
	}
	return output.PrintTable(printer.Out, []string{"NAME", "STATE", "MODE", "LEASE", "REQUESTED", "HOST", "ADDRESS", "PROGRAM"}, rows)
}

// lockProgram returns the program name and the PID of a client that holds or waits for a lock. If
// the program name is unknown, it returns the value of the client's lock key.
func lockProgram(l *coord.LockInfo) string {
	var info programInfo
	_ = json.Unmarshal(l.Info, &info) // other programs can store any value
	name := cmp.Or(info.Program, l.Process)
	switch {
	case name == "":
		return l.Value
	case l.PID == 0: // a client of the HTTP API
		return name
	}
	return fmt.Sprintf("%s (%d)", name, l.PID)
}

func newLockBreakCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "break NAME", Short: "Release a lock by force",
		Long: "Release the lock NAME although a client holds it. Use this command only if the holder does\n" +
			"not respond: its program can continue for a moment after another client has acquired the\n" +
			"lock. On a terminal, the command shows the holders and asks before it releases the lock.",
		Example: "  concord lock break deploy",
		Args: func(cmd *cobra.Command, args []string) error {
			if cmd.ArgsLenAtDash() >= 0 {
				return usererr.Usage(errReservedName, "Choose another name for the lock.")
			}
			return cobra.ExactArgs(1)(cmd, args)
		},
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	env.AddYesFlag(cmd.Flags())
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		if _, _, err := cmdutil.ProgramArgs(cmd, args); err != nil {
			return err
		}
		return env.WithStore(ctx, func(ctx context.Context, s kv.Store) error { return breakLock(ctx, env, s, args[0]) })
	})
}

// listClients returns the holders of one lock, and then its waiting clients in their order.
func listClients(ctx context.Context, s kv.KV, name string) ([]coord.LockInfo, error) {
	all, err := coord.List(ctx, s, name)
	return slices.DeleteFunc(all, func(l coord.LockInfo) bool { return l.Name != name }), err
}

func listHolders(ctx context.Context, s kv.KV, name string) ([]coord.LockInfo, error) {
	clients, err := listClients(ctx, s, name)
	return slices.DeleteFunc(clients, func(l coord.LockInfo) bool { return !l.Held }), err
}

func describeHolder(l *coord.LockInfo) string {
	holder := "lease " + l.Lease.String()
	if !l.Started.IsZero() {
		holder += fmt.Sprintf(", %s on %s, requested %s",
			lockProgram(l), strings.Trim(l.Host+" "+l.Address, " "), l.Started.Local().Format(time.DateTime))
	}
	return output.ReplaceUnprintable(holder)
}

func breakLock(ctx context.Context, env *cmdutil.Env, s kv.Store, name string) error {
	holders, err := listHolders(ctx, s, name)
	if err != nil {
		return err
	}
	if len(holders) == 0 {
		return usererr.WithHint(fmt.Errorf("lock %s: %w", output.Printable([]byte(name)), coord.ErrNotHeld),
			"'concord lock ls' lists the locks.")
	}
	text := "release lock " + output.Printable([]byte(name)) + " by force; holders:"
	for _, l := range holders {
		text += "\n  " + describeHolder(&l)
	}
	if err := env.Confirm(ctx, text); err != nil {
		return err
	}
	for _, l := range holders { // not the clients that acquired the lock while the command waited for the answer
		if err := l.Break(ctx, s); err != nil && !errors.Is(err, coord.ErrNotHeld) {
			return err
		}
	}
	return env.PrintValue(map[string]any{"name": name, "released": len(holders)}, "released")
}
