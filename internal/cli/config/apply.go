// Package config contains the commands that move configuration between files, keys and programs.
package config

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/configfile"
	"github.com/concord-kv/concord/internal/configfile/apply"
	"github.com/concord-kv/concord/kv"
)

const applyHelp = `Store a configuration from files as keys. The command first displays the differences
between the files and the keys. On a terminal, it then asks for confirmation. It makes all
changes at one revision. If another client changes one of these keys at the same time, the
command changes nothing and the exit code is 4.

In a directory, each file is a key: the name of the key is the path of the file, and the
value is the content. In a YAML, JSON, TOML or .env file, each value is a key: the name of
the key contains the names of all levels, joined with /. Values are stored as written, for
example "no" or "0644". A list is stored as JSON. The keys have no lease or TTL afterwards.
See docs/CONFIGURATION.md for details.

With --prune, the command also deletes keys that the files do not contain. It deletes only
keys that an earlier apply with the same --name and --prefix created, that no other client
has changed in the meantime, and that no other configuration contains.`

type applyOptions struct {
	file, prefix, name, format string
	prune, check, dryRun       bool
}

// NewApplyCommand returns the command 'concord apply'.
func NewApplyCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts applyOptions
	cmd := &cobra.Command{
		Use: "apply -f FILE", Short: "Write a configuration from files, at one revision",
		Long: applyHelp, Args: noFileArguments,
		Example: "  concord apply -f config/ --prefix app/\n  concord apply -f app.yaml --prefix app/ --prune\n" +
			"  concord apply -f config/ --prefix app/ --check",
	}
	flags := cmd.Flags()
	flags.StringVarP(&opts.file, "file", "f", "", "directory or file with the configuration; - means standard input")
	flags.StringVar(&opts.prefix, "prefix", "", "start of all keys, usually with / at the end")
	flags.StringVar(&opts.name, "name", "", "name of the configuration for --prune (default: the value of --prefix)")
	flags.StringVar(&opts.format, "format", "", "format of the file: yaml, json, toml or env (default: according to the file name)")
	flags.BoolVar(&opts.prune, "prune", false, "delete the keys that an earlier apply created and that the files do not contain")
	flags.BoolVar(&opts.check, "check", false, "change nothing; if there are differences, the exit code is 4")
	flags.BoolVar(&opts.dryRun, "dry-run", false, "change nothing and display the differences")
	env.AddYesFlag(flags)
	_ = cmd.MarkFlagFilename("file") // fails only for unknown flags
	cmdutil.CompleteValues(cmd, "format", []string{"yaml", "json", "toml", "env"})
	return env.Command(cmd, []string{"value", "json"}, func(ctx context.Context, _ []string) error {
		if err := cmdutil.CheckWritePrefix(flags, opts.prefix); err != nil {
			return err
		}
		if !flags.Changed("name") {
			opts.name = opts.prefix
		} else if opts.name == "" && opts.prefix != "" { // the name of the configuration without a prefix
			return cmdutil.Usage(errors.New("--name is empty; nothing was written"),
				"Check that the variable in the command is set, or omit --name.")
		}
		return runApply(ctx, env, &opts)
	})
}

// noFileArguments rejects arguments, which are usually further files from a pattern such as *.yaml.
func noFileArguments(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	hint := "Specify the directory or file with -f."
	if cmd.Flags().Changed("file") {
		hint = "-f accepts one directory or file. Apply each file separately, with its own --prefix or --name."
	}
	return cmdutil.Usage(fmt.Errorf("unexpected argument %q; nothing was written", args[0]), hint)
}

func runApply(ctx context.Context, env *cmdutil.Env, o *applyOptions) error {
	if o.check && o.dryRun {
		return cmdutil.Usagef("--check and --dry-run cannot be combined")
	}
	entries, err := readConfiguration(env.Streams, o)
	if err != nil {
		return err
	}
	if o.prefix != "" && !strings.HasSuffix(o.prefix, "/") {
		fmt.Fprintf(env.Err, "note: --prefix does not end with /, so the key of %s is %s\n", entries[0].Key,
			cmdutil.Printable([]byte(o.prefix+entries[0].Key)))
	}
	return env.WithStore(ctx, func(ctx context.Context, s kv.Store) error {
		p, err := apply.New(ctx, s, apply.Request{Prefix: o.prefix, Entries: entries, Name: o.name, Prune: o.prune})
		if err != nil {
			return err
		}
		slices.SortFunc(p.Changes, func(a, b apply.Change) int { return cmp.Compare(a.Key, b.Key) })
		explainPlan(env.Streams, p)
		if o.check || o.dryRun || p.Empty() {
			if err := printChanges(&env.Printer, p, 0); err != nil || !o.check || len(p.Changes) == 0 {
				return err
			}
			return cmdutil.Exit(cmdutil.ExitConflict)
		}
		return commitPlan(ctx, env, s, p)
	})
}

func readConfiguration(std cmdutil.Streams, o *applyOptions) ([]configfile.Entry, error) {
	entries, err := readEntries(std, o)
	if err == nil && len(entries) == 0 {
		err = cmdutil.Usage(fmt.Errorf("%s contains no values; nothing was done", o.file),
			"Check the path. 'concord del --prefix' deletes all keys with a prefix.")
	}
	return entries, err
}

func readEntries(std cmdutil.Streams, o *applyOptions) ([]configfile.Entry, error) {
	var data []byte
	format := configfile.Format(o.format)
	switch info, err := os.Stat(o.file); {
	case o.file == "":
		return nil, cmdutil.Usage(errors.New("missing flag --file"), "Specify a directory or file with -f.")
	case format != "" && !slices.Contains(configfile.Formats, format):
		return nil, cmdutil.Usagef("invalid value %q for --format: must be yaml, json, toml or env", o.format)
	case o.file == "-":
		if format == "" {
			return nil, cmdutil.Usagef("standard input has no file name; specify its format with --format")
		}
		if data, err = configfile.ReadAll(std.In, configfile.MaxBytes); err != nil {
			return nil, fmt.Errorf("read standard input: %w", err)
		}
	case err != nil:
		return nil, err
	case info.IsDir():
		dir, err := configfile.ReadDirectory(o.file)
		if len(dir.Ignored) > 0 {
			fmt.Fprintf(std.Err, "ignored hidden and temporary files: %s\n", strings.Join(dir.Ignored, ", "))
		}
		if len(dir.Empty) > 0 {
			fmt.Fprintf(std.Err, "ignored empty directories: %s\n", strings.Join(dir.Empty, ", "))
		}
		warnOfMarks(std, dir.Entries)
		return dir.Entries, err
	case info.Size() > configfile.MaxBytes:
		return nil, cmdutil.Usagef("%s has %d bytes; the maximum is %d", o.file, info.Size(), int64(configfile.MaxBytes))
	default:
		if format == "" {
			if format, err = configfile.FormatOf(o.file); err != nil {
				return nil, cmdutil.Usage(err, "Rename the file, or specify its format with --format.")
			}
		}
		if data, err = readFile(o.file); err != nil {
			return nil, err
		}
	}
	file, err := configfile.Parse(format, data)
	if err != nil {
		return nil, cmdutil.Usage(fmt.Errorf("%s: %w", o.file, err), "Correct the file. Nothing was written.")
	}
	for _, warning := range file.Warnings {
		fmt.Fprintf(std.Err, "warning: %s: %s\n", o.file, warning)
	}
	return file.Entries, nil
}

func readFile(path string) ([]byte, error) {
	in, closeFile, err := cmdutil.OpenInput(path)
	if err != nil {
		return nil, err
	}
	defer closeFile()
	return configfile.ReadAll(in, configfile.MaxBytes)
}

func explainPlan(std cmdutil.Streams, p *apply.Plan) {
	for _, key := range p.Retained {
		fmt.Fprintf(std.Err, "not deleted: %s, because another client has changed it\n", cmdutil.Printable([]byte(key)))
	}
	for _, key := range p.Released {
		fmt.Fprintf(std.Err, "not deleted: %s, because another configuration contains it\n", cmdutil.Printable([]byte(key)))
	}
	for _, key := range p.Adopted {
		fmt.Fprintf(std.Err, "note: %s is unchanged, and moves from another configuration to this one\n", cmdutil.Printable([]byte(key)))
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
	// Temporary is true if the change removes a lease or a TTL.
	Temporary bool `json:"temporary,omitempty"`
}

// printChanges prints the differences. revision is 0 if nothing was written.
func printChanges(printer *cmdutil.Printer, p *apply.Plan, revision kv.Revision) error {
	if printer.Format != "json" {
		for _, c := range p.Changes {
			if _, err := io.WriteString(printer.Out, changeText(c)); err != nil {
				return err
			}
		}
		fmt.Fprintln(printer.Err, planSummary(p))
		return nil
	}
	changes := make([]jsonChange, len(p.Changes))
	for i, c := range p.Changes {
		out := jsonChange{Change: "update", Temporary: c.Temporary}
		out.Key, out.KeyBase64 = cmdutil.JSONText([]byte(c.Key))
		if c.Old == nil {
			out.Change = "create"
		} else {
			out.Old, out.OldBase64 = cmdutil.JSONText(c.Old)
		}
		if c.New == nil {
			out.Change = "delete"
		} else {
			out.New, out.NewBase64 = cmdutil.JSONText(c.New)
		}
		changes[i] = out
	}
	retained := append([]string{}, slices.Concat(p.Retained, p.Released)...)
	return cmdutil.PrintJSON(printer.Out,
		map[string]any{"changes": changes, "unchanged": p.Unchanged, "revision": int64(revision), "retained": retained})
}

func changeText(c apply.Change) (text string) {
	if !c.Temporary || !bytes.Equal(c.Old, c.New) {
		text = cmdutil.ValueDiff(c.Key, c.Old, c.New)
	}
	if c.Temporary {
		text += "~ " + cmdutil.Printable([]byte(c.Key)) + ": the lease or TTL is removed\n"
	}
	return text
}

func planSummary(p *apply.Plan) string {
	var created, deleted int
	for _, c := range p.Changes {
		if c.Old == nil {
			created++
		} else if c.New == nil {
			deleted++
		}
	}
	return fmt.Sprintf("%d new, %d changed, %d deleted, %d unchanged", created, len(p.Changes)-created-deleted, deleted, p.Unchanged)
}

// commitPlan prints the planned changes, prompts for confirmation on a terminal, and writes them.
func commitPlan(ctx context.Context, env *cmdutil.Env, s kv.Store, p *apply.Plan) error {
	if env.Format != "json" {
		if err := printChanges(&env.Printer, p, 0); err != nil {
			return err
		}
	}
	if env.Interactive() && len(p.Changes) > 0 {
		if err := env.Confirm(ctx, fmt.Sprintf("write %d changes", len(p.Changes))); err != nil {
			return err
		}
	}
	revision, err := p.Commit(ctx, s)
	switch {
	case errors.Is(err, apply.ErrConflict):
		return cmdutil.WithHint(err, "Run the command again to see the new differences.")
	case errors.Is(err, kv.ErrTooManyOps), errors.Is(err, kv.ErrRequestTooLarge):
		return cmdutil.WithHint(fmt.Errorf("apply %d changes: %w", len(p.Changes), err),
			"Nothing was written. Apply parts of the configuration with their own --prefix, or start the members with a higher limit.")
	case err != nil:
		return err
	}
	if env.Format == "json" {
		return printChanges(&env.Printer, p, revision)
	}
	fmt.Fprintf(env.Err, "OK, revision %d\n", revision)
	return nil
}

// warnOfMarks warns of byte-order marks: editors hide them, and few programs expect them in values.
func warnOfMarks(std cmdutil.Streams, files []configfile.Entry) {
	var marked []string
	for _, f := range files {
		if start := string(f.Value[:min(3, len(f.Value))]); start == "\uFEFF" || strings.HasPrefix(start, "\xff\xfe") ||
			strings.HasPrefix(start, "\xfe\xff") {
			marked = append(marked, f.Source)
		}
	}
	if len(marked) > 0 {
		fmt.Fprintf(std.Err, "warning: %d files start with a byte-order mark, for example %s. "+
			"Their values contain the mark; save text files as UTF-8 without a mark\n", len(marked), marked[0])
	}
}
