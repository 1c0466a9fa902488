package cmdutil

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// longRunning lists the commands that run until they are interrupted. Their clients also use the members that are not in
// --endpoints. A command that is meant for one member must not be in this list. For 'concord template', the flags decide.
var longRunning = []string{
	"elect", "lease keep-alive", "lock", "queue work", "run", "service run", "service watch", "top", "wait", "watch",
}

// IsLongRunning reports whether the client of cmd learns the other members. cmd can be nil.
func IsLongRunning(cmd *cobra.Command) bool {
	if cmd == nil {
		return false
	}
	name := strings.TrimPrefix(cmd.CommandPath(), "concord ")
	if name == "template" {
		once, _ := cmd.Flags().GetBool("once") // the command has both flags
		dryRun, _ := cmd.Flags().GetBool("dry-run")
		return !once && !dryRun
	}
	return slices.Contains(longRunning, name)
}
