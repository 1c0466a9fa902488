package cmdutil

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/cli/clierr"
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
			return clierr.Usagef("DIR and --data-dir cannot be combined")
		case len(args) == 1:
			dir = args[0]
		}
		if dir == "" {
			return clierr.Usage(fmt.Errorf("missing argument DIR"), "For example: "+cmd.CommandPath()+" data")
		}
		return run(dir)
	}
	return cmd
}

// RenamedFlags maps old flag names, which still work but are not in the help, to the current names.
var RenamedFlags = map[string]string{
	"expect": "bootstrap-expect", "level": "consistency", "slow-reader": "slow-reader-timeout", "slow-request": "slow-request-threshold",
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

// NormalizeFlagName returns the current name of a flag. It is the normalization function of all
// commands.
func NormalizeFlagName(_ *pflag.FlagSet, name string) pflag.NormalizedName {
	if current := RenamedFlags[name]; current != "" {
		name = current
	}
	return pflag.NormalizedName(name)
}

var valueFormats = map[string]string{
	"int": "a whole number", "int64": "a whole number", "bool": "true or false",
}

// InvalidValue is the error for a value that flag does not accept. source is the origin
// of the value: the name of the flag or variable, or the file and line.
func InvalidValue(source string, flag *pflag.Flag, value string, cause error) error {
	if format := valueFormats[flag.Value.Type()]; format != "" {
		cause = errors.New("must be " + format)
	}
	return fmt.Errorf("invalid value %q for %s: %w", value, source, cause)
}
