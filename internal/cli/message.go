package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/flagvalue"
	"github.com/concord-kv/concord/kv"
)

// writingCommands are the commands whose changes the history records.
var writingCommands = []string{
	"put", "del", "txn", "lease revoke", "lock", "lock break", "elect", "apply", "load", "edit", "undo", "purge", "compact",
	"service register", "service deregister", "service run", "service disable", "service enable",
	"import etcd", "import consul", "alarm clear", "queue add", "queue retry", "queue work", "cron", "cluster invite",
	"cluster add", "cluster promote", "cluster remove", "cluster leave", "cluster autopilot", "cluster reads", "cluster history",
	"auth enable", "auth disable", "user add", "user del", "user passwd", "user grant", "user revoke",
	"role add", "role del", "role grant", "role revoke", "token create", "token revoke",
}

// addMessageFlags adds the flag --message to the writing commands below cmd. The context of such a command
// contains the message, and the client sends it with each call.
func addMessageFlags(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		addMessageFlags(sub)
	}
	if !slices.Contains(writingCommands, strings.TrimPrefix(cmd.CommandPath(), "concord ")) {
		return
	}
	message, run := cmd.Flags().StringP("message", "m", "", "reason for the change, which the history records"), cmd.RunE
	flagvalue.OnEmpty(cmd.Flags(), flagvalue.Accept, "message")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		author := kv.Author{Message: *message}
		if err := author.Check(); err != nil {
			return clierr.Usagef("invalid value for --message: %v; nothing was done", err)
		}
		cmd.SetContext(kv.WithAuthor(cmd.Context(), author))
		return run(cmd, args)
	}
}
