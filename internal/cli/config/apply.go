// Package config contains the commands that move configuration between files, keys and programs.
package config

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/config/configfile/apply"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/layout/schemakey"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/kv"
)

const applyHelp = `Store a configuration from files as keys. The command first displays the differences
between the files and the keys. On a terminal, it then asks for confirmation. It makes all
changes at one revision. If another client changes one of these keys at the same time, the
command changes nothing and the exit code is 4.

In a directory, each file is a key: the name of the key is the path of the file, and the
value is the content. In a YAML, JSON, TOML, .env or .properties file, each value is a key:
the name of the key contains the names of all levels, joined with /. Values are stored as
written, for example "no" or "0644". A list is stored as JSON. The keys have no lease or TTL
afterwards. See 'concord manual guides/configuration'.

Repeat -f to merge several inputs. If they contain the same name, the later input wins, also
if one has db.host and the other db: {host: ...}. If a YAML or .properties file has several
documents, select one or more with --document.

With --prune, the command also deletes keys that the files do not contain. It deletes only
keys that an earlier apply with the same --name and --prefix created, that no other client
has changed in the meantime, and that no other configuration contains. With --adopt, the
keys in the files that exist already count as created by this configuration.`

type applyOptions struct {
	inputs
	prefix, name                string
	prune, adopt, check, dryRun bool
	wait                        time.Duration
	undoIf                      []string
	schemaFile                  string
	// schema is the content of schemaFile, and oldSchema is the schema that the cluster currently
	// stores. Both can be nil.
	schema, oldSchema *kv.Schema
}

// NewApplyCommand returns the command 'concord apply'.
func NewApplyCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts applyOptions
	cmd := &cobra.Command{
		Use: "apply -f FILE", Short: "Write a configuration from files, at one revision",
		Long: applyHelp, Args: noFileArguments,
		Example: "  concord apply -f config/ --prefix app/\n  concord apply -f app.yaml --prefix app/ --prune\n" +
			"  concord apply -f base.yaml -f prod.yaml --prefix app/ --check\n" +
			"  concord apply -f application.yml --document base --document spring.config.activate.on-profile=prod --prefix app/",
		Annotations: cmdutil.Properties(cmdutil.WritesKeys, cmdutil.SingleValue("prefix", "name", "schema")),
	}
	flags := cmd.Flags()
	flags.VarP(&opts.files, "file", "f", "directory or file with the configuration; - means standard input; can be repeated")
	flags.StringArrayVar(&opts.documents, "document", nil,
		"use this document of a file with several: base for all without a profile, NAME=VALUE, or a number from 1; can be repeated")
	flags.StringVar(&opts.prefix, "prefix", "", "start of all keys, usually with / at the end")
	flags.StringVar(&opts.name, "name", "", "name of the configuration for --prune (default: the value of --prefix)")
	flagvalue.OnEmpty(flags, flagvalue.Accept, "name")
	flags.StringVar(&opts.format, "format", "",
		"format of the file: yaml, json, toml, env or properties (default: according to the file name)")
	flags.BoolVar(&opts.prune, "prune", false, "delete the keys that an earlier apply created and that the files do not contain")
	flags.BoolVar(&opts.adopt, "adopt", false, "take over the keys in the files that exist already, so that a later --prune can delete them")
	flags.BoolVar(&opts.check, "check", false, "change nothing; if there are differences, the exit code is 4")
	flags.BoolVar(&opts.dryRun, "dry-run", false, "change nothing and display the differences")
	flags.StringVar(&opts.schemaFile, "schema", "", "also set the schema of the prefix to this file, in the same change; a new one is strict")
	flags.Var(duration.Flag(&opts.wait, 0), "wait", "fail unless all programs that report on the keys accept them within this time")
	flags.StringArrayVar(&opts.undoIf, "undo-if", nil,
		"with --wait, undo the change if this reader rejects it: NAME or NAME@CALLER, in which * means any text; can be repeated")
	env.AddYesFlag(flags)
	env.AddValueFlags(flags)
	_ = cmd.MarkFlagFilename("file") // fails only for unknown flags
	cmdutil.CompleteValues(cmd, "format", formatNames())
	return env.Command(cmd, []string{"value", "json"}, func(ctx context.Context, _ []string) error {
		if err := cmdutil.CheckKey("value of --prefix", opts.prefix); err != nil {
			return err
		}
		if flags.Changed("wait") && opts.wait == 0 {
			return usererr.Usagef("--wait must be positive")
		}
		if !flags.Changed("name") {
			opts.name = opts.prefix
		} else if opts.name == "" && opts.prefix != "" { // the empty name belongs to the configuration without a prefix
			return usererr.Usage(errors.New("--name is empty; nothing was written"),
				"Check that the variable in the command is set, or omit --name.")
		}
		return runApply(ctx, env, &opts)
	})
}

// noFileArguments rejects positional arguments. They usually occur because the shell has expanded a
// pattern such as *.yaml to several files.
func noFileArguments(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	hint := "Specify the directory or file with -f."
	if cmd.Flags().Changed("file") {
		hint = "Write -f before each directory or file."
	}
	return usererr.Usage(fmt.Errorf("unexpected argument %q; nothing was written", args[0]), hint)
}

func runApply(ctx context.Context, env *cmdutil.Env, o *applyOptions) error {
	if o.check && o.dryRun {
		return usererr.Usagef("--check and --dry-run cannot be combined")
	}
	if o.wait < 0 || o.wait == 0 && len(o.undoIf) > 0 {
		return usererr.Usagef("--wait must not be negative, and --undo-if requires it")
	}
	if o.wait > 0 && (o.check || o.dryRun) {
		fmt.Fprintln(env.Err, "note: nothing is written, so --wait has no effect")
		o.wait = 0
	}
	file, err := o.read(env.Streams, o.prune)
	if err != nil {
		return err
	}
	entries := file.Entries
	if o.prefix != "" && !strings.HasSuffix(o.prefix, "/") {
		fmt.Fprintf(env.Err, "note: --prefix does not end with /, so the key of %s is %s\n", entries[0].Key,
			output.Printable([]byte(o.prefix+entries[0].Key)))
	}
	return env.WithClient(ctx, func(ctx context.Context, s *client.Client) error {
		if err := o.loadSchema(ctx, env, s); err != nil {
			return err
		}
		p, err := o.plan(ctx, s, file)
		if err != nil {
			return err
		}
		env.LoadSecretKeys(ctx, s)
		explainPlan(env.Streams, p)
		warnOfVariables(env.Err, append(entries, similarKeys(ctx, s, o.prefix, entries, p)...))
		if err := checkSchemas(ctx, env.Err, s, o, file, p); err != nil {
			return err
		}
		if !o.check && !o.dryRun && !p.Empty() {
			return commitPlan(ctx, env, s, o, file, p)
		}
		if err := printChanges(&env.Printer, p, 0); err != nil {
			return err
		}
		if o.check || o.dryRun {
			return o.judgePlan(ctx, env, s, p)
		}
		// Even if no key changes, check that the applications have accepted the configuration.
		// Otherwise, a CI pipeline that failed because of a rejected configuration would pass when
		// it is simply run again.
		readers, err := startRollout(ctx, env, s, o, p)
		return cmp.Or(err, readers.await(ctx, p, 0))
	})
}

// judgePlan implements --check and --dry-run. With --check, it returns an error if the keys differ
// from the files. With --dry-run, it returns an error if the cluster would reject the plan.
func (o *applyOptions) judgePlan(ctx context.Context, env *cmdutil.Env, c *client.Client, p *apply.Plan) error {
	differs := len(p.Changes) > 0 || len(p.Retained) > 0
	if o.check && differs {
		return clierr.Exit(clierr.ExitConflict)
	}
	if o.dryRun && len(o.undoIf) > 0 {
		if _, err := newRollout(ctx, env, c, o); err != nil {
			return err
		}
	}
	nothingToWrite := p.OnlyLists() || o.check // without differences, --check must also work with a token that can only read
	if nothingToWrite {
		return nil
	}
	violations, err := rehearse(ctx, env.Err, c, p.Writes())
	if err != nil {
		return err
	}
	if err := reportViolations(env.Err, violations); err != nil {
		return err
	}
	return checkRoom(ctx, c, p)
}

// checkRoom returns an error if the changes in p exceed the request size limit, a quota, or the
// cluster's free space. The server-side dry run ([rehearse]) does not check these limits.
func checkRoom(ctx context.Context, c *client.Client, p *apply.Plan) error {
	limits, err := c.RequestLimits(ctx)
	if cannotAsk(err) { // rehearse has already printed a note that no member has checked the change
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the limits: %w", err)
	}
	if err := p.CheckLimits(limits); err != nil {
		return fmt.Errorf("the change would fail: %w", err)
	}
	quotas, err := c.Quotas(ctx)
	if err != nil && !cannotAsk(err) {
		return fmt.Errorf("read the quotas: %w", err)
	}
	for _, q := range quotas {
		if err := p.CheckQuota(q); err != nil {
			return fmt.Errorf("the change would fail: %w", err)
		}
	}
	if err := p.CheckSpace(ctx, c); err != nil {
		return fmt.Errorf("the change would fail: %w", err)
	}
	return nil
}

func (o *applyOptions) plan(ctx context.Context, s kv.KV, file *configfile.File) (*apply.Plan, error) {
	p, err := apply.New(ctx, s, apply.Request{Prefix: o.prefix, Entries: file.Entries, Name: o.name, Prune: o.prune, Adopt: o.adopt})
	if err == nil && o.schema != nil {
		err = p.SetSchema(ctx, s, o.oldSchema, o.schema)
	}
	if err == nil {
		slices.SortFunc(p.Changes, func(a, b apply.Change) int { return cmp.Compare(a.Key, b.Key) })
	}
	return p, err
}

func explainPlan(std cmdutil.Streams, p *apply.Plan) {
	for _, key := range p.Retained {
		fmt.Fprintf(std.Err, "not deleted: %s, because another client has changed it\n", output.Printable([]byte(key)))
	}
	if len(p.Retained) > 0 {
		fmt.Fprintln(std.Err, "note: programs still receive such a key, and --check fails; delete it with 'concord del', "+
			"or apply a file that contains it with --adopt, and then this one")
	}
	for _, key := range p.Released {
		fmt.Fprintf(std.Err, "not deleted: %s, because another configuration contains it\n", output.Printable([]byte(key)))
	}
	for _, key := range p.Shared {
		fmt.Fprintf(std.Err, "note: %s is unchanged, and moves from another configuration to this one\n", output.Printable([]byte(key)))
	}
	for _, key := range p.Adopted {
		fmt.Fprintf(std.Err, "note: this configuration adopts %s\n", output.Printable([]byte(key)))
	}
	if p.NoOtherRecords {
		fmt.Fprintf(std.Err, "note: without permission to read the keys %sapply/*, --prune also deletes keys that other configurations contain\n",
			kv.ReservedPrefix)
	}
	if p.NoRecord {
		fmt.Fprintf(std.Err, "note: without permission for the keys %sapply/*, a later --prune does not delete the new keys\n", kv.ReservedPrefix)
	}
}

type jsonChange struct {
	Change    string  `json:"change"`
	Key       *string `json:"key,omitempty"`
	KeyBase64 string  `json:"key_base64,omitempty"`
	Old       *string `json:"old,omitempty"`
	OldBase64 string  `json:"old_base64,omitempty"`
	New       *string `json:"new,omitempty"`
	NewBase64 string  `json:"new_base64,omitempty"`
	// Temporary is true if the existing key has a lease or a TTL. Applying the configuration makes
	// such a key permanent.
	Temporary bool `json:"temporary,omitempty"`
	// TTLMillis is the remaining time of a copied key that expires.
	TTLMillis int64 `json:"ttl_ms,omitempty"`
	// Hidden is true if the values are omitted.
	Hidden bool `json:"hidden,omitempty"`
}

// printChanges prints the keys that the plan p creates, updates or deletes. revision is the
// revision at which the plan was written, or 0 if nothing was written.
func printChanges(printer *cmdutil.Printer, p *apply.Plan, revision kv.Revision) error {
	if printer.Format != "json" {
		for _, c := range p.Changes {
			if _, err := io.WriteString(printer.Out, changeText(printer, c)); err != nil {
				return err
			}
		}
		fmt.Fprintln(printer.Err, planSummary(p))
		return nil
	}
	changes := make([]jsonChange, len(p.Changes))
	for i, c := range p.Changes {
		out := jsonChange{Change: "update", Temporary: c.Temporary, TTLMillis: c.TTL.Milliseconds(), Hidden: hidesValues(printer, c)}
		out.Key, out.KeyBase64 = output.JSONText([]byte(c.Key))
		if c.Old == nil {
			out.Change = "create"
		} else if !out.Hidden {
			out.Old, out.OldBase64 = output.JSONText(c.Old)
		}
		if c.New == nil {
			out.Change = "delete"
		} else if !out.Hidden {
			out.New, out.NewBase64 = output.JSONText(c.New)
		}
		changes[i] = out
	}
	retained := append([]string{}, slices.Concat(p.Retained, p.Released, p.Extra)...)
	out := map[string]any{"changes": changes, "unchanged": p.Unchanged, "revision": int64(revision), "retained": retained}
	var skipped []string
	for _, skip := range p.Skipped {
		skipped = append(skipped, skip.Key)
	}
	if len(skipped) > 0 {
		out["skipped"] = skipped
	}
	return output.PrintJSON(printer.Out, out)
}

// hidesValues reports whether the values of c are secret. The copy of a secret is secret too.
func hidesValues(printer *cmdutil.Printer, c apply.Change) bool {
	return printer.Hides([]byte(c.Key)) || c.Counterpart != "" && printer.Hides([]byte(c.Counterpart))
}

func changeText(printer *cmdutil.Printer, c apply.Change) (text string) {
	// Do not print the text of a new schema: its many lines would make the changed settings hard to
	// find.
	if c.Old == nil && schemakey.Is([]byte(c.Key)) {
		return "+ " + output.Printable([]byte(c.Key)) + ": a new schema\n"
	}
	changesLifetime := c.Temporary || c.TTL != 0
	keepsValue := c.Old != nil && bytes.Equal(c.Old, c.New)
	switch {
	case changesLifetime && keepsValue:
	case hidesValues(printer, c):
		text = output.HiddenDiff(c.Key, c.Old, c.New)
	default:
		text = output.ValueDiff(c.Key, c.Old, c.New)
	}
	if c.TTL != 0 {
		text += fmt.Sprintf("~ %s: expires in %s\n", output.Printable([]byte(c.Key)), c.TTL.Round(time.Second))
	}
	if c.Temporary {
		text += "~ " + output.Printable([]byte(c.Key)) + ": the lease or TTL is removed\n"
	}
	return text
}

func countChanges(p *apply.Plan) (created, replaced, deleted int) {
	for _, c := range p.Changes {
		switch {
		case c.Old == nil:
			created++
		case c.New == nil:
			deleted++
		default:
			replaced++
		}
	}
	return created, replaced, deleted
}

func planSummary(p *apply.Plan) string {
	created, replaced, deleted := countChanges(p)
	return fmt.Sprintf("%d new, %d changed, %d deleted, %d unchanged", created, replaced, deleted, p.Unchanged)
}
