package cmdutil

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// longRunning lists the commands that run until they are interrupted. Their clients also use the members that are not in
// --endpoints. A command that is meant for one member must not be in this list.
var longRunning = []string{
	"elect", "lease keep-alive", "lock", "queue work", "run", "service run", "service watch", "top", "wait", "watch",
}

// IsLongRunning reports whether the client of cmd learns the other members. For some commands, the flags decide. cmd can be nil.
func IsLongRunning(cmd *cobra.Command) bool {
	if cmd == nil {
		return false
	}
	isSet := func(flag string) bool { return cmd.Flag(flag).Value.String() == "true" }
	switch commandName(cmd) {
	case "template":
		return !isSet("once") && !isSet("dry-run")
	case "service register":
		return isSet("keep-alive")
	case "import etcd":
		return isSet("watch")
	}
	return slices.Contains(longRunning, commandName(cmd))
}

func commandName(cmd *cobra.Command) string { return strings.TrimPrefix(cmd.CommandPath(), "concord ") }
