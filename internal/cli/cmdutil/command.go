package cmdutil

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/input/usererr"
)

// DataDirCommand sets up a command that works on a data directory. The user names the directory
// with an argument or with --data-dir.
func DataDirCommand(printer *Printer, cmd *cobra.Command, run func(dir string) error) *cobra.Command {
	var dir string
	cmd.Args = cobra.MaximumNArgs(1)
	cmd.Flags().StringVar(&dir, "data-dir", "", "data directory; the same as DIR")
	printer.AddOutputFlag(cmd, ResultFormats...)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) == 1 && dir != "":
			return usererr.Usagef("DIR and --data-dir cannot be combined")
		case len(args) == 1:
			dir = args[0]
		}
		if dir == "" {
			return usererr.Usage(fmt.Errorf("missing argument DIR"), "For example: "+cmd.CommandPath()+" data")
		}
		return run(dir)
	}
	return cmd
}

// NewGroup returns a command with subcommands. Without a subcommand, it prints
// its help.
func NewGroup(use, short, long string, cmds ...*cobra.Command) *cobra.Command {
	group := &cobra.Command{
		Use: use, Short: short, Long: long, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	group.AddCommand(cmds...)
	return group
}
