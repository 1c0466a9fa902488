package cmdutil

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/kv"
)

// CompleteValues makes the shell complete a flag with fixed values.
func CompleteValues(cmd *cobra.Command, flag string, values []string) {
	complete := cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp)
	_ = cmd.RegisterFlagCompletionFunc(flag, complete) // fails only for unknown flags
}

// completeKey returns up to 100 keys that start with prefix, for shell completion. It
// waits at most one second and does not prompt for a password.
func (env *Env) completeKey(cmd *cobra.Command, args []string, prefix string) (keys []string, _ cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	env.Timeout, env.In = time.Second, strings.NewReader("")
	first, end, err := KeyRange([]byte(prefix), nil, true, false)
	if err != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	_ = env.WithStore(cmd.Context(), func(ctx context.Context, s kv.Store) error {
		res, err := s.Range(ctx, kv.Range{Key: first, End: end, Limit: 100, KeysOnly: true, Level: kv.Eventual})
		for i := range res.KVs {
			if key := res.KVs[i].Key; output.Printable(key) == string(key) {
				keys = append(keys, string(key))
			}
		}
		return err
	}) // the shell cannot display an error
	return keys, cobra.ShellCompDirectiveNoFileComp
}
