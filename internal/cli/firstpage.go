package cli

import (
	"fmt"

	"github.com/spf13/cobra"
)

// commonCommands are the commands of the first help page, in the order in which a new user needs
// them. The page must fit on a terminal with 24 lines.
var commonCommands = []string{
	"dev", "put", "get", "ls", "del", "watch", "undo", "apply", "run", "lock", "service", "init", "join", "login", "cluster", "doctor",
}

const firstPageEnd = `
'concord help commands' lists all commands, and 'concord manual' the manual.
'concord COMMAND --help' describes a command, with examples.
`

// withFirstPage returns a usage function that lists only the common commands for the root command.
// It calls usage for the other commands.
func withFirstPage(usage func(*cobra.Command) error) func(*cobra.Command) error {
	return func(cmd *cobra.Command) error {
		if cmd.HasParent() {
			return usage(cmd)
		}
		page := "Common commands:\n"
		for _, name := range commonCommands {
			common, _, err := cmd.Find([]string{name})
			if err != nil {
				return err
			}
			page += fmt.Sprintf("  %-8s %s\n", name, common.Short)
		}
		_, err := fmt.Fprint(cmd.OutOrStderr(), page, firstPageEnd)
		return err
	}
}

// newCommandsTopic returns the page 'concord help commands'.
func newCommandsTopic() *cobra.Command {
	topic := &cobra.Command{Use: "commands", Short: "All commands, by topic"}
	topic.SetHelpFunc(func(cmd *cobra.Command, _ []string) {
		listAll := new(cobra.Command).UsageFunc() // the default of cobra
		if err := listAll(cmd.Root()); err != nil {
			cmd.PrintErrln(err)
		}
	})
	return topic
}
