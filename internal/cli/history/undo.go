package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

const undoHelp = `Revert changes of keys. There are three forms:

  concord undo                           your last change; repeat it to go further back
  concord undo REV...                    these revisions; 'concord history' lists them
  concord undo --prefix P --at TIME      all changes of these keys since TIME, or since --rev

The command displays the differences. On a terminal, it then asks for confirmation. It makes
all changes at one revision. If another client has changed one of the keys in the meantime,
the command changes nothing and the exit code is 4. Above 10,000 keys or 64 MiB, it uses
several transactions and says so; if it is interrupted, it prints the command that resumes it.

Without arguments, the command asks for a revision in any doubt. --at and --rev skip and list
the keys of locks, queues and services. They also restore a schema that was changed together
with the keys.

Keys whose lease or TTL has ended are skipped and listed. If the history lacks an old value,
the command changes nothing, unless --partial is set. An undo is an ordinary change: the
command prints how to revert it.
See 'concord manual guides/history'.`

// shownChanges limits the output of 'concord undo' to this many changes and this many skipped keys.
// The limit does not apply with --dry-run.
const shownChanges = 100

type undoOptions struct {
	to                          pastState
	key, prefix                 string
	all, force, partial, dryRun bool
}

// NewUndoCommand returns the command 'concord undo'.
func NewUndoCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts undoOptions
	cmd := &cobra.Command{
		Use: "undo [REV...]", Short: "Revert a change, or restore an earlier state of keys", Long: undoHelp,
		Example:    "  concord undo\n  concord undo 17 --message 'deleted by mistake'\n  concord undo --prefix app/ --at 14:05",
		SuggestFor: []string{"revert", "rollback", "undelete"}, Args: cobra.ArbitraryArgs,
		Annotations: cmdutil.Properties(cmdutil.WritesKeys, cmdutil.SingleValue("key", "prefix")),
	}
	flags := cmd.Flags()
	flags.StringVar(&opts.prefix, "prefix", "", "change only the keys that start with this text")
	flags.StringVar(&opts.key, "key", "", "change only this key")
	flags.BoolVar(&opts.all, "all", false, "with --at or --rev: restore all keys, except those below "+kv.ReservedPrefix)
	flags.Var(&opts.to.at, "at", "restore the state at this time: "+cmdutil.TimeFormats)
	flags.Var(&opts.to.revision, "rev", "restore the state at this revision")
	flags.BoolVar(&opts.force, "force", false, "also revert keys that were changed again after REV")
	flags.BoolVar(&opts.partial, "partial", false, "skip the keys that cannot be reverted, instead of changing nothing")
	flags.BoolVar(&opts.dryRun, "dry-run", false, "change nothing and display all differences")
	env.AddYesFlag(flags)
	env.AddValueFlags(flags)
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		r, err := opts.request(flags, args)
		if err != nil {
			return err
		}
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error { return runUndo(ctx, env, c, &opts, r) })
	})
}

func (o *undoOptions) request(flags *pflag.FlagSet, args []string) (r history.UndoRequest, err error) {
	r = history.UndoRequest{To: kv.Revision(o.to.revision), Force: o.force, Partial: o.partial}
	for _, arg := range args {
		rev, err := strconv.ParseInt(arg, 10, 64)
		if err != nil || rev < 1 {
			return r, usererr.Usage(fmt.Errorf("invalid revision %q: must be a positive whole number; nothing was done", arg),
				"'concord history KEY' lists the revisions of a key. 'concord undo --key KEY --at TIME' restores an earlier value.")
		}
		r.Revisions = append(r.Revisions, kv.Revision(rev))
	}
	if err := o.to.check("at", "rev"); err != nil {
		return r, err
	}
	switch {
	case o.prefix != "" && o.key != "", o.all && o.prefix+o.key != "":
		return r, usererr.Usagef("--prefix, --key and --all cannot be combined")
	case o.all:
		r.Key, r.End = []byte{0}, []byte{0}
	case o.prefix != "":
		r.Key, r.End = []byte(o.prefix), kv.Prefix([]byte(o.prefix))
	case o.key != "":
		r.Key = []byte(o.key)
	}
	switch {
	case flags.Changed("rev") && o.to.revision == 0:
		return r, usererr.Usagef("invalid value 0 for --rev: the first revision is 1")
	case o.to.isSet() && len(args) > 0:
		return r, usererr.Usagef("REV cannot be combined with --at and --rev")
	case o.to.isSet() && r.Key == nil:
		return r, usererr.Usage(errors.New("--at and --rev need --prefix, --key or --all; nothing was done"),
			"To revert one revision, run 'concord undo REV'.")
	case !o.to.isSet() && (o.all || r.Key != nil && len(args) == 0):
		return r, usererr.Usage(errors.New("missing flag --at or --rev; nothing was done"),
			"Select the state to restore, for example with --at 14:05. 'concord history' lists the changes.")
	}
	return r, nil
}

func runUndo(ctx context.Context, env *cmdutil.Env, c *client.Client, o *undoOptions, r history.UndoRequest) (err error) {
	if !o.to.at.IsZero() { // only the history knows the exact revision
		if r.To, err = c.RevisionAtTime(ctx, o.to.at.Time); err != nil {
			return fmt.Errorf("read the state at %v: %w", o.to.at, err)
		}
		o.to.at.NoteSameSecond(ctx, c, env.Err, r.To)
	}
	p, err := history.PlanUndo(ctx, c, r)
	if err != nil {
		return planHint(ctx, env, c, &r, err)
	}
	env.LoadSecretKeys(ctx, c)
	if err := printPlan(env, o, p); err != nil {
		return err
	}
	var res history.UndoResult
	switch err = p.Check(); {
	case errors.Is(err, history.ErrConflict):
		printLaterChange(ctx, env, c, p)
		err = usererr.WithHint(err, "Undo the later revisions first. --force overwrites the later changes, and --partial skips these keys.")
	case err != nil && slices.ContainsFunc(p.Skipped, func(s history.Skipped) bool { return s.Reason == history.Unchecked }):
		err = usererr.WithHint(err, "Register the instance again with 'concord service register'. --partial reverts the other keys.")
	case err != nil:
		err = usererr.WithHint(err, "--partial reverts the other keys. "+otherSources(ctx, env, c, &p.Request))
	case len(p.Changes) == 0 && len(p.Skipped) > 0:
		fmt.Fprintln(env.Err, "nothing to undo, except for the skipped keys; nothing was written")
	case len(p.Changes) == 0 && len(p.Gaps) > 0:
		fmt.Fprintln(env.Err, "no known key needs to be written, but a key with a lease or TTL can have been deleted in the gap")
	case len(p.Changes) == 0:
		fmt.Fprintln(env.Err, "nothing to undo: no key needs to be written")
		env.NoteIfNoKeys(ctx, c, r.Key, r.End)
		if r.To == 0 && len(r.Revisions) == 0 {
			fmt.Fprintln(env.Err, "To revert an earlier change, run 'concord undo REV'. 'concord history' lists the revisions.")
		}
	case !o.dryRun:
		res, err = commit(ctx, env, o, p)
	case !kv.AuthorOf(ctx).OverrideSchema:
		all, _ := p.Violations(ctx) // a reader may not check the schemas
		cmdutil.PrintViolations(env.Err, all)
		if slices.ContainsFunc(all, func(v kv.Violation) bool { return !v.Warn }) {
			err = fmt.Errorf("%w; nothing was written", kv.ErrSchemaViolation)
		}
	}
	if env.Format == "json" {
		out := wire.FromUndo(p, &res, math.MaxInt, math.MaxInt64)
		wire.HideValues(out.Changes, env.Hides)
		err = cmp.Or(err, output.PrintJSON(env.Out, out))
	}
	return err
}

// planHint adds advice for the user to an error of [history.PlanUndo], such as a command to run
// instead.
func planHint(ctx context.Context, env *cmdutil.Env, c *client.Client, r *history.UndoRequest, err error) error {
	if doubt, ok := errors.AsType[*history.LastChangeError](err); ok {
		hint := "Specify the revision, as in 'concord undo REV'. To list the changes, run: " + env.CommandLine("history")
		if n := len(doubt.Revisions); n > history.MaxRevisions {
			hint = "To restore the state before it, run: " + env.CommandLine("undo", "--prefix", "PREFIX", "--rev", fmt.Sprint(doubt.Revisions[0]-1))
		} else if n > 1 {
			hint += "\nTo revert all transactions of this change, run: " + env.CommandLine(undoArgs(doubt.Revisions)...)
		}
		rev := lastSettingsChange(ctx, c)
		if rev != 0 && len(doubt.Revisions) > 0 && rev < doubt.Revisions[0] {
			hint += "\nTo revert your last change of settings, run: " + env.CommandLine("undo", fmt.Sprint(rev))
		}
		return usererr.WithHint(err, hint)
	}
	if errors.Is(err, kv.ErrHistoryGap) && len(r.Revisions) > 0 {
		return usererr.WithHint(err, otherSources(ctx, env, c, r))
	}
	return err
}

// lastSettingsChange returns the newest of the caller's recent revisions that concerns an ordinary
// key, and not only a lock, a queue or a service. It returns 0 if it finds none.
func lastSettingsChange(ctx context.Context, c *client.Client) kv.Revision {
	page, _ := c.Records(ctx, kv.HistoryQuery{Own: true, Series: kv.SeriesMain, Limit: 20}) // only for a hint
	for _, record := range page.Records {
		if slices.ContainsFunc(record.Changes, func(k kv.KeyChange) bool { return keyclass.OfChange(k.Prev, k.New) == "" }) {
			return record.Revision
		}
	}
	return 0
}

// otherSources returns advice for an undo that failed because the member's history lacks the old
// values. The advice points to another member, to revisions that are not yet compacted, or to a
// backup.
func otherSources(ctx context.Context, env *cmdutil.Env, c *client.Client, r *history.UndoRequest) string {
	q := kv.HistoryQuery{Key: r.Key, End: r.End, Revisions: r.Revisions, NoChanges: true, Limit: history.MaxRevisions}
	if r.To != 0 {
		q.Revisions = []kv.Revision{r.To + 1}
	}
	page, _ := c.Records(ctx, q) // the error of the undo is more important
	for _, g := range page.Gaps {
		if g.HolderAddr != "" {
			return "Repeat the command with --endpoints " + output.ReplaceUnprintable(g.HolderAddr)
		}
	}
	if before := slices.Min(q.Revisions) - 1; r.To == 0 && before > 0 {
		if _, err := c.Range(ctx, kv.Range{Key: []byte{0}, Revision: before, CountOnly: true}); !errors.Is(err, kv.ErrCompacted) {
			return "Until the next compaction, this command restores the earlier state from memory: " +
				env.CommandLine("undo", "--prefix", "PREFIX", "--rev", fmt.Sprint(before))
		}
	}
	return "A backup can contain the missing values."
}

// printLaterChange prints who has last changed the first of the conflicting keys, if the cluster's
// change history records this.
func printLaterChange(ctx context.Context, env *cmdutil.Env, c *client.Client, p *history.Plan) {
	i := slices.IndexFunc(p.Skipped, func(s history.Skipped) bool { return s.Reason == history.Changed })
	if i < 0 {
		return
	}
	key := p.Skipped[i].Key
	page, err := c.Records(ctx, kv.HistoryQuery{Key: key, MinRevision: p.Request.Revisions[0] + 1, NoChanges: true, Limit: 1})
	if err == nil && len(page.Records) > 0 {
		fmt.Fprintf(env.Err, "last recorded change of %s: %s", output.Printable(key), recordHead(&page.Records[0]))
	}
}

func printPlan(env *cmdutil.Env, o *undoOptions, p *history.Plan) error {
	if r := &p.Request; r.To != 0 {
		fmt.Fprintf(env.Err, "restore %s to the state at %s\n", cmdutil.RangeText(r.Key, r.End), o.to.text(r.To))
	}
	for i := range p.Records {
		fmt.Fprint(env.Err, "undo "+recordHead(&p.Records[i]))
	}
	shown, w := shownChanges, env.Out
	if o.dryRun {
		shown = math.MaxInt
	}
	if env.Format == "json" {
		w = env.Err
	}
	if env.Format != "json" || env.Interactive() && !o.dryRun {
		if err := writeChanges(&env.Printer, w, p.Changes[:min(shown, len(p.Changes))]); err != nil {
			return err
		}
		if more := len(p.Changes) - shown; more > 0 {
			fmt.Fprintf(env.Err, "… %d more changes; --dry-run displays all\n", more)
		}
	}
	for _, s := range p.Skipped[:min(shown, len(p.Skipped))] {
		fmt.Fprintf(env.Err, "skipped: %s, because %s\n", output.Printable(s.Key), s.Reason.Explain())
	}
	if more := len(p.Skipped) - shown; more > 0 {
		fmt.Fprintf(env.Err, "… %d more skipped keys; --dry-run displays all\n", more)
	}
	cmdutil.PrintGaps(env.Err, p.Gaps)
	fmt.Fprintf(env.Err, "%s, %d skipped\n", summaryText(p.Changes), len(p.Skipped))
	for _, text := range p.Cautions() {
		fmt.Fprintln(env.Err, "warning:", text)
	}
	if n := p.Transactions(); n > 1 {
		fmt.Fprintf(env.Err, "note: this undo needs %d transactions, so other clients can see a part of it\n", n)
	}
	return nil
}

func commit(ctx context.Context, env *cmdutil.Env, o *undoOptions, p *history.Plan) (res history.UndoResult, err error) {
	if env.Interactive() {
		deletions := 0
		for _, c := range p.Changes {
			if c.New == nil {
				deletions++
			}
		}
		if err := env.Confirm(ctx, output.Effect(len(p.Changes), deletions)); err != nil {
			return res, err
		}
	}
	if p.Transactions() > 1 {
		p.Progress = func(keys int) { fmt.Fprintf(env.Err, "wrote %d of %d keys\n", keys, len(p.Changes)) }
	}
	res, err = p.Commit(ctx)
	if res.Warning != "" {
		fmt.Fprintln(env.Err, "warning:", res.Warning)
	}
	if err == nil {
		fmt.Fprintf(env.Err, "OK, revision %d\n", res.Revisions[len(res.Revisions)-1])
	}
	for written := range slices.Chunk(res.Revisions, history.MaxRevisions) {
		fmt.Fprintf(env.Err, "To revert this undo, run: %s\n", env.CommandLine(o.revertArgs(p, written)...))
	}
	switch again := env.CommandLine(o.resumeArgs(&p.Request)...); {
	case err != nil && (res.Keys > 0 || errors.Is(err, kv.ErrUnavailable) || ctx.Err() != nil):
		return res, usererr.WithHint(err, "To resume the undo, run: "+again)
	case errors.Is(err, history.ErrConflict):
		return res, usererr.WithHint(err, "To see the new differences, run: "+again)
	}
	return res, err
}

// resumeArgs returns the arguments of a command that repeats this undo. They name explicit
// revisions, so that their meaning does not depend on the current time or on later changes.
func (o *undoOptions) resumeArgs(r *history.UndoRequest) []string {
	args := append(undoArgs(r.Revisions), o.keyArgs()...)
	if r.To != 0 {
		args = append(args, "--rev", fmt.Sprint(r.To))
	}
	if o.force {
		args = append(args, "--force")
	}
	if o.partial {
		args = append(args, "--partial")
	}
	return args
}

func (o *undoOptions) revertArgs(p *history.Plan, written []kv.Revision) []string {
	if !p.Recorded { // only an undo to a revision in memory is possible
		return append(append([]string{"undo"}, o.keyArgs()...), "--rev", fmt.Sprint(p.Request.Base))
	}
	return undoArgs(written)
}

func (o *undoOptions) keyArgs() []string {
	switch {
	case o.all:
		return []string{"--all"}
	case o.prefix != "":
		return []string{"--prefix", o.prefix}
	case o.key != "":
		return []string{"--key", o.key}
	}
	return nil
}

func undoArgs(revisions []kv.Revision) []string {
	args := []string{"undo"}
	for _, rev := range revisions {
		args = append(args, fmt.Sprint(rev))
	}
	return args
}
