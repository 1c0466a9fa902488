package config

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/config/keyschema"
	"github.com/concord-kv/concord/kv"
)

const schemaHelp = `Attach a JSON Schema to a prefix. The schema describes the file that 'concord apply' reads:
with the prefix app/, the property db.port describes the key app/db/port.

The cluster rejects a wrong type or range, a forbidden name, and the deletion of a required
key. Rules that relate several keys are checked only by 'concord apply'.
See /usr/share/doc/concord/docs/guides/schemas.md.`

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
		Args: cobra.ExactArgs(1), Example: "  concord schema set app/ -f app.schema.json\n  concord schema set app/ -f app.schema.json --warn",
		Annotations: cmdutil.Properties(cmdutil.Writes, cmdutil.SingleValue("file")),
	}
	file := cmd.Flags().StringP("file", "f", "", "file with the schema in JSON; - means standard input")
	warn := cmd.Flags().Bool("warn", false, "accept writes that violate the schema, and only report them")
	dryRun := cmd.Flags().Bool("dry-run", false, "change nothing, and list the keys that violate the schema")
	_ = cmd.MarkFlagFilename("file") // fails only for unknown flags
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		if err := cmdutil.CheckKey("prefix", args[0]); err != nil {
			return err
		} else if !strings.HasSuffix(args[0], "/") {
			return clierr.Usagef("the prefix of a schema must end with a slash, as in app/")
		}
		document, err := readSchema(std, *file)
		if err != nil {
			return err
		}
		s, err := compileSchema(kv.Schema{Prefix: args[0], Document: document, Warn: *warn})
		if err != nil {
			return clierr.Usage(fmt.Errorf("%s: %w", *file, err), "Nothing was changed. See /usr/share/doc/concord/docs/reference/schemas.md.")
		}
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error { return setSchema(ctx, env, c, s, *dryRun) })
	})
}

func readSchema(std cmdutil.Streams, path string) (string, error) {
	if path == "" {
		return "", clierr.Usagef("specify the file of the schema with -f")
	}
	in := std.In
	if path != "-" {
		file, closeFile, err := cmdutil.OpenInput(path)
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
		err = configfile.CheckDocument(configfile.JSON, []byte(text))
	}
	if err != nil {
		return "", clierr.Usage(fmt.Errorf("%s: %w", path, err), "Nothing was changed. The file must contain a JSON Schema in JSON.")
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

// setSchema checks the keys after it has stored the schema, so that no wrong write falls between the two steps.
func setSchema(ctx context.Context, env *cmdutil.Env, c *client.Client, s *compiledSchema, dryRun bool) error {
	result := "nothing was changed"
	if !dryRun {
		if err := c.SetSchema(ctx, s.Schema); err != nil {
			return err
		}
		result = "OK"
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
	if ignored := s.rules.Ignored(); len(ignored) > 0 {
		fmt.Fprintf(env.Err, "warning: these keywords have no effect: %s\n", cmdutil.NameList(ignored[:min(len(ignored), 20)]))
	}
	relations := append([]string{}, s.rules.Relations()...)
	if env.Format == "json" {
		return output.PrintJSON(env.Out, map[string]any{
			"prefix": s.Prefix, "checked_keys": len(values), "violations": wire.FromViolations(violations).Violations, "only_apply": relations,
		})
	}
	if len(relations) > 0 {
		fmt.Fprintf(env.Err, "note: only 'concord apply' fully checks the rules that relate several keys: %s\n", strings.Join(relations, ", "))
	}
	cmdutil.PrintViolations(env.Out, violations)
	_, err = fmt.Fprintln(env.Out, result)
	return err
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
		all, err := cmdutil.Call(ctx, env, (*client.Client).Schemas)
		if err != nil {
			return err
		} else if env.Format == "json" {
			return output.PrintJSON(env.Out, wire.FromSchemas(all))
		}
		var rows [][]string
		for _, s := range all {
			rows = append(rows, []string{output.Printable([]byte(s.Prefix)), map[bool]string{false: "enforce", true: "warn"}[s.Warn]})
		}
		return output.PrintTable(env.Out, []string{"PREFIX", "MODE"}, rows)
	})
}
