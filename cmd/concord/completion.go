package main

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/kv"
)

var flagValues = map[string][]string{
	"consistency": {"strong", "leader", "eventual"}, "order": {"asc", "desc"}, "sort": {"key", "version", "create", "mod", "value"},
	"env": {"dev", "prod"}, "log-level": {"debug", "info", "warn", "error"}, "log-format": {"text", "json"},
}

func (g *globals) addCompletion(cmd *cobra.Command) {
	if words := strings.Fields(cmd.Use); len(words) > 1 && (words[1] == "KEY" || words[1] == "[PREFIX]") {
		cmd.ValidArgsFunction = g.completeKey
	}
	for flag, values := range flagValues {
		if cmd.Flags().Lookup(flag) != nil {
			completeValues(cmd, flag, values)
		}
	}
	for _, sub := range cmd.Commands() {
		g.addCompletion(sub)
	}
}

func completeValues(cmd *cobra.Command, flag string, values []string) {
	_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp)) // fails only for unknown flags
}

// completeKey returns up to 100 keys that start with prefix, for shell completion. It
// waits at most one second and does not prompt for a password.
func (g *globals) completeKey(cmd *cobra.Command, args []string, prefix string) (keys []string, _ cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	g.timeout, g.std.in = time.Second, strings.NewReader("")
	first, end, err := keyRange([]byte(prefix), nil, true, false)
	if err != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	_ = g.withStore(cmd.Context(), func(ctx context.Context, s kv.Store) error {
		res, err := s.Range(ctx, kv.Range{Key: first, End: end, Limit: 100, KeysOnly: true, Level: kv.Eventual})
		for i := range res.KVs {
			if key := res.KVs[i].Key; printable(key) == string(key) {
				keys = append(keys, string(key))
			}
		}
		return err
	}) // the shell cannot display an error
	return keys, cobra.ShellCompDirectiveNoFileComp
}
