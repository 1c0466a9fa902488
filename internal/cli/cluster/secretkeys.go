package cluster

import (
	"context"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
)

const secretKeysHelp = `List or change the rules for secret keys. apply, diff, history, undo and the console say that
such a value has changed, but do not show it. Commands that read values, such as get, run
and dump, still return it. This prevents accidents; permissions restrict access.

A pattern matches a whole key, or its rest after a slash. * stands for any text. Letter case
is ignored. Prefixes that the history excludes are always secret.`

func newClusterSecretKeysCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var change client.SecretKeysChange
	cmd := &cobra.Command{
		Use: "secret-keys", Short: "Mark keys whose values must not appear in differences", Long: secretKeysHelp, Args: cobra.NoArgs,
		Example: "  concord cluster secret-keys --pattern '*password*' --prefix vault/\n" +
			"  concord cluster secret-keys --remove --prefix vault/",
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	cmd.Flags().StringArrayVar(&change.Prefixes, "prefix", nil, "mark the keys that start with this text; can be repeated")
	cmd.Flags().StringArrayVar(&change.Patterns, "pattern", nil, "mark the keys that match this pattern; can be repeated")
	cmd.Flags().BoolVar(&change.Remove, "remove", false, "remove these rules instead of adding them")
	return env.Command(cmd, []string{"table", "json"}, func(ctx context.Context, _ []string) error {
		texts := slices.Concat(change.Prefixes, change.Patterns)
		if change.Remove && len(texts) == 0 {
			return usererr.Usagef("--remove requires --prefix or --pattern")
		}
		for _, text := range texts {
			if err := cmdutil.CheckKey("prefix or pattern", text); err != nil {
				return err
			} else if !utf8.ValidString(text) { // the JSON encoder would replace the invalid bytes
				return usererr.Usagef("invalid prefix or pattern %q: it is not valid UTF-8", text)
			}
		}
		if !change.Remove && slices.ContainsFunc(change.Prefixes, func(p string) bool { return strings.Contains(p, "*") }) {
			return usererr.Usagef("a * in --prefix would match only itself; use --pattern")
		}
		rules, err := cmdutil.Call(ctx, env, func(c *client.Client, ctx context.Context) (client.SecretKeys, error) {
			if len(texts) == 0 {
				return c.SecretKeys(ctx)
			}
			return c.ChangeSecretKeys(ctx, change)
		})
		if err != nil {
			return err
		}
		if env.Format == "json" {
			return output.PrintJSON(env.Out, rules)
		}
		var rows [][]string
		for i, list := range [...][]string{rules.Prefixes, rules.Patterns, rules.Excluded} {
			for _, text := range list {
				rows = append(rows, []string{output.Printable([]byte(text)), [...]string{"prefix", "pattern", "excluded from the history"}[i]})
			}
		}
		return output.PrintTable(env.Out, []string{"KEYS", "RULE"}, rows)
	})
}
