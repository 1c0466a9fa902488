package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

const diffHelp = `Compare the keys at an earlier time or revision with the current keys, or with a later
state. Long values are shortened; -o json prints them completely.

If the history lacks the old state of a key, the command lists this key, and the exit code
is 1. With --check, the exit code is 4 if there are differences.`

// pastState is a state of the keys, selected by a time or a revision.
type pastState struct {
	at       cmdutil.PastTime
	revision flagvalue.NonNegative
}

func (s *pastState) isSet() bool { return !s.at.IsZero() || s.revision != 0 }

func (s *pastState) check(atFlag, revFlag string) error {
	if !s.at.IsZero() && s.revision != 0 {
		return usererr.Usagef("--%s and --%s cannot be combined", revFlag, atFlag)
	}
	return nil
}

func (s *pastState) resolve(ctx context.Context, c *client.Client, stderr io.Writer) (kv.Revision, error) {
	if s.at.IsZero() {
		return kv.Revision(s.revision), nil
	}
	rev, err := s.at.Revision(ctx, c)
	if err == nil {
		s.at.NoteSameSecond(ctx, c, stderr, rev)
	}
	return rev, err
}

func (s *pastState) text(rev kv.Revision) string {
	if s.at.IsZero() {
		return fmt.Sprint("revision ", rev)
	}
	return fmt.Sprintf("%v (revision %d)", s.at, rev)
}

type diffOptions struct {
	keys     cmdutil.RangeFlags
	from, to pastState
	check    bool
}

// NewDiffCommand returns the command 'concord diff'.
func NewDiffCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts diffOptions
	cmd := &cobra.Command{
		Use: "diff KEY", Short: "Compare keys with an earlier state", Long: diffHelp, Args: cobra.ExactArgs(1),
		Example: "  concord diff --prefix app/ --at 1h\n  concord diff app/config --rev 17 --to-rev 20",
	}
	flags := cmd.Flags()
	opts.keys.AddFlags(cmd)
	env.AddValueFlags(flags)
	flags.Var(&opts.from.at, "at", "time of the old state: "+cmdutil.TimeFormats)
	flags.Var(&opts.from.revision, "rev", "revision of the old state")
	flags.Var(&opts.to.at, "to-at", "time of the new state (default: now)")
	flags.Var(&opts.to.revision, "to-rev", "revision of the new state")
	flagvalue.OnZero(flags, flagvalue.Reject, "rev", "to-rev")
	flags.BoolVar(&opts.check, "check", false, "if there are differences, the exit code is 4")
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error { return runDiff(ctx, env, &opts, args) })
}

func runDiff(ctx context.Context, env *cmdutil.Env, o *diffOptions, args []string) (err error) {
	var r history.DiffRequest
	if r.Key, r.End, err = selectKeys(&o.keys, args); err != nil {
		return err
	}
	if !o.from.isSet() {
		return usererr.Usage(errors.New("missing flag --at or --rev"), "Select the old state, for example with --at 1h.")
	}
	if err := cmp.Or(o.from.check("at", "rev"), o.to.check("to-at", "to-rev")); err != nil {
		return err
	}
	return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		if r.From, err = o.from.resolve(ctx, c, env.Err); err != nil {
			return err
		}
		if r.To, err = o.to.resolve(ctx, c, env.Err); err != nil {
			return err
		}
		d, err := history.Diff(ctx, c, r)
		if err != nil {
			return err
		}
		if len(d.Changes) == 0 {
			env.NoteIfNoKeys(ctx, c, r.Key, r.End)
		}
		env.LoadSecretKeys(ctx, c)
		return printDiff(&env.Printer, o, &d)
	})
}

func printDiff(printer *cmdutil.Printer, o *diffOptions, d *history.Difference) error {
	var err error
	if printer.Format == "json" {
		out := wire.FromDifference(d)
		wire.HideValues(out.Changes, printer.Hides)
		err = output.PrintJSON(printer.Out, out)
	} else {
		err = writeChanges(printer, printer.Out, d.Changes)
	}
	if err != nil {
		return err
	}
	fmt.Fprintf(printer.Err, "%s from %s to %s\n", summaryText(d.Changes), o.from.text(d.From), o.to.text(d.To))
	printReserved(printer.Err, d.Hidden)
	cmdutil.PrintUnknown(printer.Err, d.Unknown)
	cmdutil.PrintGaps(printer.Err, d.Gaps)
	switch {
	case len(d.Unknown) > 0 || slices.ContainsFunc(d.Gaps, func(g kv.HistoryGap) bool { return g.Series != kv.SeriesBusy }):
		return fmt.Errorf("the difference is incomplete: %w", kv.ErrHistoryGap)
	case o.check && len(d.Changes) > 0:
		return clierr.Exit(clierr.ExitConflict)
	case o.check && len(d.Gaps) > 0:
		return fmt.Errorf("it is unknown whether temporary keys were deleted: %w", kv.ErrHistoryGap)
	}
	return nil
}

func writeChanges(p *cmdutil.Printer, w io.Writer, changes []history.Change) error {
	for _, c := range changes {
		if _, err := io.WriteString(w, differenceText(p, c)); err != nil {
			return err
		}
	}
	return nil
}
