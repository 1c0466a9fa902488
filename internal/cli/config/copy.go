package config

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/config/configfile/apply"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

const copyHelp = `The command first displays the differences between the source and the target. With
--dry-run it then ends, so it can also compare two folders. It makes all changes at one
revision, which 'concord undo' can revert. If another client changes the source or the
target in the meantime, nothing is written and the exit code is 4.

A key of the target with a different value or expiry is replaced only after a confirmation
on a terminal, or with --yes. Keys that only the target has are deleted only with --delete.

Keys with a TTL keep their expiry. Locks, jobs and other keys with a lease belong to running
programs; the command skips them, and names them.`

// listedSkips is the number of skipped keys that the text output names. A queue can have millions.
const listedSkips = 20

type copyOptions struct {
	apply.CopyRequest
	dryRun bool
}

// NewCopyCommand returns the command 'concord cp'.
func NewCopyCommand(std cmdutil.Streams) *cobra.Command {
	return newCopyCommand(std, copyOptions{}, &cobra.Command{
		Use: "cp SOURCE TARGET", Short: "Copy a key or a folder, or compare two", SuggestFor: []string{"copy", "compare"},
		Long: "Copy a key or, with --prefix, a folder.\n\n" + copyHelp,
		Example: "  concord cp app/port app/admin-port\n  concord cp --prefix staging/ prod/ --dry-run\n" +
			"  concord cp --prefix staging/ prod/ --delete",
	})
}

// NewMoveCommand returns the command 'concord mv'.
func NewMoveCommand(std cmdutil.Streams) *cobra.Command {
	return newCopyCommand(std, copyOptions{CopyRequest: apply.CopyRequest{Move: true}}, &cobra.Command{
		Use: "mv SOURCE TARGET", Short: "Rename a key or a folder", SuggestFor: []string{"move", "rename"},
		Long:    "Rename a key or, with --prefix, a folder: copy the keys, and delete them in the source.\n\n" + copyHelp,
		Example: "  concord mv app/prot app/port\n  concord mv --prefix shop/ store/",
	})
}

func newCopyCommand(std cmdutil.Streams, opts copyOptions, cmd *cobra.Command) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd.Args = cobra.ExactArgs(2)
	cmd.Annotations = cmdutil.Properties(cmdutil.WritesKeys)
	flags := cmd.Flags()
	flags.BoolVar(&opts.Prefix, "prefix", false, "SOURCE and TARGET are folders, and end with /")
	flags.BoolVar(&opts.Delete, "delete", false, "with --prefix, delete the keys of the target that the source does not have")
	flags.BoolVar(&opts.dryRun, "dry-run", false, "change nothing and display the differences")
	env.AddYesFlag(flags)
	flags.Lookup("yes").Usage = "replace different values, and do not ask for confirmation"
	env.AddValueFlags(flags)
	return env.Command(cmd, []string{"value", "json"}, func(ctx context.Context, args []string) error {
		opts.Source = args[0]
		opts.Target = args[1]
		if err := cmdutil.CheckKeys(flags, 0, 2); err != nil {
			return err
		}
		if err := opts.checkNames(); err != nil {
			return err
		}
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error { return runCopy(ctx, env, c, &opts) })
	})
}

// checkNames refuses a source and a target whose meaning is unclear.
func (o *copyOptions) checkNames() error {
	refuse := func(problem, hint string) error {
		return usererr.Usage(errors.New(problem+"; nothing was written"), hint)
	}
	sourceIsFolder := strings.HasSuffix(o.Source, "/")
	targetIsFolder := strings.HasSuffix(o.Target, "/")
	overlap := strings.HasPrefix(o.Source, o.Target) || strings.HasPrefix(o.Target, o.Source)
	switch {
	case o.Source == "" || o.Target == "":
		return refuse("the source or the target is empty", "Check that the variables in the command are set.")
	case o.Source == o.Target:
		return refuse("the source and the target are the same", "Choose another target.")
	case strings.HasPrefix(o.Source, kv.ReservedPrefix) || strings.HasPrefix(o.Target, kv.ReservedPrefix):
		return refuse("the keys below "+kv.ReservedPrefix+" are reserved for Concord", "Choose other keys.")
	case o.Prefix && (!sourceIsFolder || !targetIsFolder):
		return refuse("with --prefix, the source and the target must end with /", "Write them as in staging/ prod/.")
	case o.Prefix && overlap:
		return refuse("one folder contains the other", "Use a third folder, and two commands.")
	case !o.Prefix && o.Delete:
		return refuse("--delete requires --prefix", "Add --prefix for a folder, or omit --delete.")
	case !o.Prefix && targetIsFolder && !sourceIsFolder:
		return refuse("the target is a folder, but the source is a key", "Write the whole name of the new key.")
	}
	return nil
}

func runCopy(ctx context.Context, env *cmdutil.Env, c *client.Client, o *copyOptions) error {
	p, err := apply.NewCopy(ctx, c, o.CopyRequest)
	if errors.Is(err, kv.ErrKeyNotFound) && !o.Prefix {
		return usererr.WithHint(err, "For a folder, add --prefix.")
	}
	if err != nil {
		return err
	}
	env.LoadSecretKeys(ctx, c)
	explainCopy(&env.Printer, p)
	if !o.Prefix && len(p.Skipped) > 0 {
		return kv.Errorf(kv.FailedPrecondition, "a key of a running program cannot be copied or replaced; nothing was written")
	}
	writes := !o.dryRun && !p.Empty()
	if writes {
		if err := checkCopy(ctx, env, c, p); err != nil {
			return err
		}
		return commitCopy(ctx, env, c, o, p)
	}
	if err := printChanges(&env.Printer, p, 0); err != nil || p.Empty() {
		return err
	}
	return checkCopy(ctx, env, c, p)
}

// explainCopy names the keys that the plan leaves alone, and the secrets that it would expose.
func explainCopy(printer *cmdutil.Printer, p *apply.Plan) {
	printSkipped(printer.Err, p.Skipped)
	for _, key := range p.Extra {
		fmt.Fprintf(printer.Err, "only in the target: %s\n", output.Printable([]byte(key)))
	}
	for _, c := range p.Changes {
		exposed := c.New != nil && printer.Hides([]byte(c.Counterpart)) && !printer.Hides([]byte(c.Key))
		if exposed {
			fmt.Fprintf(printer.Err, "warning: %s is a secret key, but %s is not, so the history displays its value\n",
				output.Printable([]byte(c.Counterpart)), output.Printable([]byte(c.Key)))
		}
	}
}

func printSkipped(w io.Writer, skipped []apply.Skip) {
	for _, skip := range skipped[:min(len(skipped), listedSkips)] {
		reason := "it has a lease"
		if skip.Class != "" {
			reason = "it belongs to a " + string(skip.Class)
		}
		fmt.Fprintf(w, "skipped: %s, because %s\n", output.Printable([]byte(skip.Key)), reason)
	}
	if len(skipped) > listedSkips {
		fmt.Fprintf(w, "skipped: %s of running programs, which -o json lists\n", output.Count(len(skipped)-listedSkips, "more key"))
	}
}

// checkCopy returns an error if the cluster would reject the plan. It leaves the schemas to the
// member, so that the command accepts the same changes as the web console.
func checkCopy(ctx context.Context, env *cmdutil.Env, c *client.Client, p *apply.Plan) error {
	err := checkRoom(ctx, c, p)
	if apply.IsTooLarge(err) {
		return usererr.WithHint(err, "Nothing was written. Each key needs two comparisons; run the command for smaller folders.")
	}
	if err != nil {
		return err
	}
	violations, err := rehearse(ctx, env.Err, c, p.Writes())
	if err != nil {
		return err
	}
	if err := reportViolations(env.Err, violations); err != nil {
		return err
	}
	env.WarnOfViolations(ctx, c, p.Writes())
	return nil
}

// confirmCopy asks on a terminal before keys are replaced, or deleted by anything but the move of a
// single key. Without a terminal, only --yes permits a replacement.
func confirmCopy(ctx context.Context, env *cmdutil.Env, o *copyOptions, p *apply.Plan) error {
	_, replaced, deleted := countChanges(p)
	if env.Interactive() {
		harmless := replaced == 0 && (deleted == 0 || !o.Prefix)
		if harmless {
			return nil
		}
		return env.Confirm(ctx, output.Effect(len(p.Changes), deleted))
	}
	if replaced == 0 || env.Confirmed() {
		return nil
	}
	err := kv.Errorf(kv.FailedPrecondition, "the command would replace %s of the target; nothing was written", output.Count(replaced, "key"))
	return usererr.WithHint(err, "Check the differences, and add --yes to replace the values.")
}

// commitCopy prints the planned changes, has them confirmed, and writes them.
func commitCopy(ctx context.Context, env *cmdutil.Env, c *client.Client, o *copyOptions, shown *apply.Plan) error {
	if env.Format != "json" {
		if err := printChanges(&env.Printer, shown, 0); err != nil {
			return err
		}
	}
	if err := confirmCopy(ctx, env, o, shown); err != nil {
		return err
	}
	replan := func() (*apply.Plan, error) {
		p, err := apply.NewCopy(ctx, c, o.CopyRequest)
		if errors.Is(err, kv.ErrKeyNotFound) {
			return nil, fmt.Errorf("%s: %w", o.Source, apply.ErrConflict)
		}
		if err != nil {
			return nil, err
		}
		return p, shown.SidesChanged(p)
	}
	revision, unchecked, err := commitChecked(ctx, c, shown, env.Interactive(), replan)
	if errors.Is(err, apply.ErrConflict) {
		return usererr.WithHint(err, "Run the command again to see the new differences.")
	}
	if err != nil {
		return err
	}
	if unchecked != "" {
		fmt.Fprintf(env.Err, "note: the transaction could not check the folders for new keys, because %s\n", unchecked)
	}
	if env.Format == "json" {
		return printChanges(&env.Printer, shown, revision)
	}
	fmt.Fprintf(env.Err, "OK, revision %d\n", revision)
	env.HintUndo(ctx, c, revision)
	return nil
}
