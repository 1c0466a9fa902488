package config

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/config/keyschema"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/layout/schemakey"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/kv"
)

const schemaHelp = `Attach a JSON Schema to a prefix. The schema describes the file that 'concord apply' reads:
with the prefix app/, the property db.port describes the key app/db/port.

With --strict, the cluster accepts a write only if the whole prefix is valid or empty afterwards.
Without it, the cluster checks each key by itself, and only 'concord apply' checks all together.
See 'concord manual guides/schemas'.`

// NewSchemaCommand returns the command 'concord schema'.
func NewSchemaCommand(std cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup("schema", "Reject wrong values with a JSON Schema", schemaHelp,
		newSchemaSetCommand(std), newSchemaGetCommand(std), newSchemaListCommand(std),
		cmdutil.RemoveRuleCommand(std, "schema", (*client.Client).RemoveSchema))
}

func newSchemaSetCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "set PREFIX -f FILE", Short: "Create or replace a schema, and list the keys that violate it", Long: schemaHelp,
		Args: cobra.ExactArgs(1), Example: "  concord schema set app/ -f app.json --strict\n  concord schema set app/ -f app.schema.json --warn",
		Annotations: cmdutil.Properties(cmdutil.Writes, cmdutil.SingleValue("file")),
	}
	file := cmd.Flags().StringP("file", "f", "", "file with the schema in JSON, YAML or TOML; - means standard input")
	warn := cmd.Flags().Bool("warn", false, "accept writes that violate the schema, and only report them")
	strict := cmd.Flags().Bool("strict", false, "judge each write by the whole prefix, which must be valid or empty")
	dryRun := cmd.Flags().Bool("dry-run", false, "change nothing, and list the keys that violate the schema")
	_ = cmd.MarkFlagFilename("file") // fails only for unknown flags
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		if err := cmdutil.CheckKey("prefix", args[0]); err != nil {
			return err
		}
		if *warn && *strict {
			return usererr.Usagef("--warn and --strict cannot be combined")
		}
		s, err := loadSchemaFile(std, *file, kv.Schema{Prefix: args[0], Warn: *warn, Strict: *strict})
		if err != nil {
			return err
		}
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
			if old, _ := c.Schema(ctx, s.Prefix); old.Strict && !*warn && !*strict { // SetSchema reports other errors
				return usererr.Usagef("the current schema is strict; add --strict, or --warn to give that up")
			}
			return setSchema(ctx, env, c, s, *dryRun)
		})
	})
}

// loadSchemaFile reads a schema document from the file at path, and compiles it. s supplies the
// schema's other fields, such as its key prefix.
func loadSchemaFile(std cmdutil.Streams, path string, s kv.Schema) (_ *compiledSchema, err error) {
	if !strings.HasSuffix(s.Prefix, "/") {
		return nil, usererr.Usagef("the prefix of a schema must end with a slash, as in app/")
	}
	if err := cmdutil.CheckNoPattern(s.Prefix); err != nil {
		return nil, err
	}
	if s.Document, err = readSchema(std, path); err != nil {
		return nil, err
	}
	compiled, err := compileSchema(s)
	if err != nil {
		return nil, usererr.Usage(fmt.Errorf("%s: %w", path, err), "Nothing was changed. See 'concord manual reference/schemas'.")
	}
	return compiled, nil
}

func (s *compiledSchema) warnOfIgnored(w io.Writer) {
	if ignored := s.rules.Ignored(); len(ignored) > 0 {
		fmt.Fprintf(w, "warning: these keywords have no effect: %s\n", cmdutil.NameList(ignored[:min(len(ignored), 20)]))
	}
}

func readSchema(std cmdutil.Streams, path string) (string, error) {
	if path == "" {
		return "", usererr.Usagef("specify the file of the schema with -f")
	}
	in := std.In
	if path != "-" {
		file, closeFile, err := childprocess.OpenInput(path)
		if err != nil {
			return "", err
		}
		defer closeFile()
		in = file
	}
	const limit = 4 * kv.MaxSchemaBytes // UTF-16 and CRLF make a file longer
	data, err := io.ReadAll(io.LimitReader(in, limit+1))
	if err != nil {
		return "", err
	}
	text, err := configfile.DecodeText(data)
	if len(data) > limit || len(text) > kv.MaxSchemaBytes {
		err = fmt.Errorf("a schema can have at most %s", output.FormatBytes(kv.MaxSchemaBytes))
	} else if err == nil {
		format, _ := configfile.FormatOf(path)
		if !format.HasTypes() {
			format = configfile.JSON
		}
		text, err = configfile.ToJSON(format, text)
	}
	if err != nil {
		return "", usererr.Usage(fmt.Errorf("%s: %w", path, err), "Nothing was changed. The file must have a JSON Schema in JSON, YAML or TOML.")
	}
	return text, nil
}

func withoutValidator(ctx context.Context, c *client.Client) (names []string) {
	status, _ := c.ClusterStatus(ctx) // the names are only advice
	for _, m := range status.Members {
		if m.Report != nil && m.NoValidator {
			names = append(names, m.Name)
		}
	}
	return names
}

// rehearseSchema checks, without storing the schema, whether a member would accept it from this
// caller and for this prefix. It returns the error with which the member would refuse.
func rehearseSchema(ctx context.Context, notes io.Writer, c *client.Client, s *kv.Schema) error {
	level, err := c.Level(ctx)
	if err == nil && level.Current < schemaKeyLevel {
		fmt.Fprintf(notes, "note: below feature level %d, the permission to set the schema is not checked\n", schemaKeyLevel)
		return nil
	}
	_, err = rehearse(ctx, notes, c, []kv.Op{schemakey.Op(s)}) // the caller lists all violations itself
	return err
}

// setSchema stores the schema, and then validates the existing keys against it. In the opposite
// order, an invalid write between the two actions would remain undetected.
func setSchema(ctx context.Context, env *cmdutil.Env, c *client.Client, s *compiledSchema, dryRun bool) error {
	var err error
	result := "OK"
	if dryRun {
		result = "nothing was changed"
		err = rehearseSchema(ctx, env.Err, c, &s.Schema)
	} else {
		err = c.SetSchema(ctx, s.Schema)
	}
	if err != nil {
		return err
	}
	if names := withoutValidator(ctx, c); len(names) > 0 && !s.Warn {
		fmt.Fprintf(env.Err, "warning: these members have no validator, and reject all writes below the schema: %s\n"+
			"Open them with the option concord.Schemas(schema.Compile).\n", cmdutil.NameList(names))
	}
	var violations []kv.Violation
	values, err := s.readKeys(ctx, c)
	switch {
	case err != nil && dryRun:
		return err
	case err != nil:
		fmt.Fprintf(env.Err, "note: the existing keys were not checked: %v\n", err)
	case len(values) > 0:
		violations = s.violations(keyschema.Document{Keys: values})
		result += "; " + output.Count(len(violations), "violation") + " in " + output.Count(len(values), "existing key")
	}
	s.warnOfIgnored(env.Err)
	relations := []string{}
	if !s.Strict {
		relations = append(relations, s.rules.Relations()...)
	}
	var refusal error
	switch tolerated := !dryRun || s.Warn || len(violations) == 0; {
	case tolerated:
	case s.Strict:
		refusal = fmt.Errorf("%w: a strict schema needs a valid prefix", kv.ErrSchemaViolation)
	default:
		refusal = fmt.Errorf("%w in the existing keys", kv.ErrSchemaViolation)
	}
	if env.Format == "json" {
		return cmp.Or(output.PrintJSON(env.Out, map[string]any{
			"prefix": s.Prefix, "checked_keys": len(values), "violations": wire.FromViolations(violations).Violations, "only_apply": relations,
		}), refusal)
	}
	if len(relations) > 0 {
		fmt.Fprintf(env.Err, "note: only 'concord apply' fully checks the rules that relate several keys: %s\n", strings.Join(relations, ", "))
	}
	cmdutil.PrintViolations(env.Out, violations)
	_, err = fmt.Fprintln(env.Out, result)
	return cmp.Or(err, refusal)
}

func newSchemaGetCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	return env.Command(&cobra.Command{
		Use: "get PREFIX", Short: "Print a schema", Args: cobra.ExactArgs(1), Example: "  concord schema get app/ > app.schema.json",
	}, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		s, err := cmdutil.Call(ctx, env, func(c *client.Client, ctx context.Context) (kv.Schema, error) { return c.Schema(ctx, args[0]) })
		if err != nil {
			return err
		} else if env.Format == "json" {
			return output.PrintJSON(env.Out, wire.KeySchema(s))
		}
		_, err = fmt.Fprintln(env.Out, strings.TrimSuffix(s.Document, "\n"))
		return err
	})
}

func newSchemaListCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	return env.Command(&cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List the prefixes that have a schema", Args: cobra.NoArgs, Example: "  concord schema ls",
	}, []string{"table", "json"}, func(ctx context.Context, _ []string) error {
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error { return listSchemas(ctx, env, c) })
	})
}

func listSchemas(ctx context.Context, env *cmdutil.Env, c *client.Client) error {
	all, err := c.Schemas(ctx)
	if err != nil {
		return err
	}
	type listed struct {
		wire.KeySchema
		State string `json:"state"`
	}
	list, rows := []listed{}, [][]string{}
	for _, s := range all {
		state, err := stateOf(ctx, c, s.Prefix)
		if err != nil && kv.CodeOf(err) != kv.PermissionDenied && !errors.Is(err, kv.ErrSchemaNotFound) {
			return err
		}
		list = append(list, listed{wire.KeySchema(s), state})
		rows = append(rows, []string{output.Printable([]byte(s.Prefix)), schemakey.Mode(&s), state})
	}
	if env.Format == "json" {
		return output.PrintJSON(env.Out, map[string]any{"schemas": list})
	}
	return output.PrintTable(env.Out, []string{"PREFIX", "MODE", "STATE"}, rows)
}

// stateOf validates the keys below prefix against their schema. It returns "valid", "invalid",
// "empty" or "unknown".
func stateOf(ctx context.Context, c *client.Client, prefix string) (string, error) {
	stored, err := c.Schema(ctx, prefix)
	s, invalid := compileSchema(stored)
	if err != nil || invalid != nil {
		return "unknown", err
	}
	switch values, err := s.readKeys(ctx, c); {
	case err != nil:
		return "unknown", err
	case len(values) == 0:
		return "empty", nil
	case len(s.violations(keyschema.Document{Keys: values})) > 0:
		return "invalid", nil
	}
	return "valid", nil
}
