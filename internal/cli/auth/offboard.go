package auth

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/clockdiff"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

const offboardHelp = `End the access of a person, a program or a machine. The command deletes the user NAME, revokes
the token NAME and all tokens that NAME has created, also through others, and disables the
passwords that NAME has set. NAME need not exist any more. Write user:NAME, token:NAME or
machine:NAME to select only one of these. For an external identity, NAME is its email address
or oidc:ISSUER:SUBJECT. The command also deletes the rules of issuers that NAME has written.

After the theft of a machine, add --keep-before with a time at which it was still safe. A member
stores only the hashes of the tokens that it creates, so older credentials can remain. What
was created with a credential that --keep or --keep-before keeps also remains.

The command first lists the credentials, and asks for confirmation on a terminal. It keeps
the tokens of current members, your own credential, and the last root credential. It lists
the credentials of unknown origin, and does not change them. It fails if it would have to delete
a rule that your own login uses.`

func newOffboardCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var r client.OffboardRequest
	cmd := &cobra.Command{
		Use: "offboard NAME", Short: "End the credentials that somebody has, or has created", Long: offboardHelp, Args: cobra.ExactArgs(1),
		Example: "  concord auth offboard dave --dry-run\n  concord auth offboard dave --keep web\n" +
			"  concord auth offboard machine:n3 --keep-before 'yesterday 17:00'",
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	cmd.Flags().StringArrayVar(&r.Keep, "keep", nil, "keep this user, token or rule:NAME; can be repeated")
	var keepBefore cmdutil.PastTime
	cmd.Flags().Var(&keepBefore, "keep-before", "keep the credentials that are unchanged since this time: "+cmdutil.TimeFormats)
	cmdutil.RejectRepeated(cmd.Flags(), "keep-before")
	cmd.Flags().BoolVar(&r.DryRun, "dry-run", false, "change nothing and list the credentials")
	env.AddYesFlag(cmd.Flags())
	return env.Command(cmd, []string{"table", "json"}, func(ctx context.Context, args []string) error {
		r.Who, r.KeepBefore = args[0], keepBefore.Time
		if r.Who == "" || trust.IsSecret(r.Who) {
			return usererr.Usagef("NAME must be the name of a user, token or machine; 'concord token ls' lists the tokens")
		}
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error { return runOffboard(ctx, env, c, r) })
	})
}

func isKnown(s client.OffboardingStep) bool { return s.Action != "unknown" }

func ending(steps []client.OffboardingStep) (names []string) {
	for _, s := range steps {
		if isKnown(s) && s.Action != "keep" {
			names = append(names, s.Credential)
		}
	}
	return names
}

func runOffboard(ctx context.Context, env *cmdutil.Env, c *client.Client, r client.OffboardRequest) error {
	ctx, clocks := clockdiff.Measure(ctx)
	plan := r
	plan.DryRun = true
	steps, err := c.Offboard(ctx, plan)
	if err != nil {
		return err
	}
	table := env.Out
	if env.Format == "json" {
		table = env.Err
	}
	if err := printSteps(table, steps); err != nil {
		return err
	}
	if !slices.ContainsFunc(steps, isKnown) {
		err := kv.Errorf(kv.NotFound, "no credential is known to belong to %q, or to come from it; nothing was changed", r.Who)
		if strings.Contains(r.Who, "@") || strings.HasPrefix(r.Who, trust.NamePrefix) {
			return usererr.WithHint(err, "Specify oidc:ISSUER:SUBJECT as 'concord issuer login ls' or 'concord audit' shows it. "+
				"If that finds nothing, the identity has no login and no token. "+
				"Its JWTs then work until they expire, or until you change its rule.")
		}
		return err
	}
	if count := len(ending(steps)); count > 0 && !r.DryRun {
		if strings.HasPrefix(r.Who, "machine:") && r.KeepBefore.IsZero() {
			fmt.Fprintln(env.Err, "With --keep-before TIME, the credentials that the machine has created before TIME remain.")
		}
		if err := env.Confirm(ctx, "end "+output.Count(count, "credential")); err != nil {
			return err
		}
		if steps, err = c.Offboard(ctx, r); err != nil {
			return err
		}
		fmt.Fprintln(env.Err, "Ended:", cmdutil.NameList(ending(steps)))
	}
	if slices.ContainsFunc(steps, func(s client.OffboardingStep) bool { return s.Root && isKnown(s) }) {
		fmt.Fprintln(env.Err, "The role root can obtain the keys of the cluster. Replace them with 'concord cluster rotate-keys --now'.")
	}
	if env.Format == "json" {
		if err := output.PrintJSON(env.Out, wire.Offboarding{Steps: steps}); err != nil {
			return err
		}
	}
	return checkClocks(clocks, r, steps)
}

// checkClocks returns an error if the result of an offboarding depends on the time, and this
// machine disagrees with the cluster about it. The members cannot notice that all their clocks are
// wrong.
func checkClocks(clocks *clockdiff.Difference, r client.OffboardRequest, steps []client.OffboardingStep) error {
	identities := slices.DeleteFunc(ending(steps), func(name string) bool { return !strings.HasPrefix(name, trust.NamePrefix) })
	switch {
	case r.DryRun || !clocks.IsLarge():
		return nil
	case len(identities) > 0:
		err := kv.Errorf(kv.FailedPrecondition, "the lockout may be incomplete: %v, so the cluster may accept old JWTs of %q, or refuse new ones",
			clocks, identities)
		return usererr.WithHint(err, "Synchronize the clocks, and repeat the command with these names.")
	case !r.KeepBefore.IsZero():
		err := kv.Errorf(kv.FailedPrecondition, "the lockout may be incomplete: %v, so --keep-before may have kept too much", clocks)
		return usererr.WithHint(err, "Synchronize the clocks, and repeat the command.")
	}
	return nil
}

func printSteps(w io.Writer, steps []client.OffboardingStep) error {
	var rows [][]string
	for _, s := range steps {
		rows = append(rows, []string{output.ReplaceUnprintable(s.Credential), s.Action, output.ReplaceUnprintable(s.Reason)})
	}
	return output.PrintTable(w, []string{"CREDENTIAL", "ACTION", "REASON"}, rows)
}

// noteDescendants prints the credentials that a user or token has created and that remain valid
// after its removal. It ignores errors, because the removal has already succeeded.
func noteDescendants(ctx context.Context, env *cmdutil.Env, c *client.Client, who string) {
	steps, _ := c.Offboard(ctx, client.OffboardRequest{Who: who, DryRun: true})
	var names []string
	for _, s := range steps {
		if isKnown(s) {
			names = append(names, s.Credential)
		}
	}
	if len(names) > 0 {
		fmt.Fprintf(env.Err, "Credentials that it has created remain valid: %s\nTo end them, run: %s\n",
			cmdutil.NameList(names), env.CommandLine("auth", "offboard", who))
	}
}
