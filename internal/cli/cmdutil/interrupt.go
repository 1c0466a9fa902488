package cmdutil

import (
	"context"
	"errors"
	"slices"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

// CutShort reports whether Ctrl-C has cut cmd short, given that cmd has received it and has then
// returned err. The process must then die from SIGINT, because a shell continues its script after
// any exit code.
//
// A command whose normal end is Ctrl-C keeps its exit code, and so does one that passes on the code
// of its program. All other commands count as cut short, even if their last step has succeeded.
func CutShort(cmd *cobra.Command, err error) bool {
	switch {
	case Has(cmd, RunsMembers):
		return false
	case errors.Is(err, context.Canceled), clierr.ExitCode(err) == clierr.ExitInterrupted:
		return true
	case Has(cmd, MayRunMember):
		return err != nil
	}
	return !endsByInterrupt(cmd)
}

// endsByInterrupt reports whether Ctrl-C is the normal end of cmd. That is not so if a flag tells a
// long-running command what to wait for.
func endsByInterrupt(cmd *cobra.Command) bool {
	isSet := func(name string) bool {
		f := cmd.Flags().Lookup(name)
		return f != nil && f.Value.String() != f.DefValue
	}
	hasGoal := slices.ContainsFunc([]string{"limit", "until-empty"}, isSet)
	return IsLongRunning(cmd) && !hasGoal
}

// ExplainInterruption makes the error of a write that a signal has interrupted say that the change
// may have happened. It keeps an error that has advice of its own. ctx is the context of cmd.
func ExplainInterruption(ctx context.Context, cmd *cobra.Command, err error) error {
	_, hasAdvice := usererr.Hint(err)
	if ctx.Err() == nil || hasAdvice || endsByInterrupt(cmd) {
		return err
	}
	canceledWrite := Has(cmd, Writes) && errors.Is(err, context.Canceled)
	if canceledWrite || errors.Is(err, kv.ErrUnavailable) {
		return clierr.InterruptedWrite(err)
	}
	return err
}
