package cli

import (
	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
)

var flagValues = map[string][]string{
	"consistency": {"strong", "leader", "eventual"}, "order": {"asc", "desc"}, "sort": {"key", "version", "create", "mod", "value"},
	"env": {"dev", "prod"}, "log-level": {"debug", "info", "warn", "error"}, "log-format": {"text", "json"},
}

func addCompletion(cmd *cobra.Command) {
	for flag, values := range flagValues {
		if cmd.Flags().Lookup(flag) != nil {
			cmdutil.CompleteValues(cmd, flag, values)
		}
	}
	for _, sub := range cmd.Commands() {
		addCompletion(sub)
	}
}
