package cmdutil

import (
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/input/flagvalue"
)

// clientFlags is the group of the flags that only 'concord help connection' prints.
const clientFlags = "connection"

var flagGroups = []string{
	flagvalue.CommandFlags, flagvalue.ClusterFlags, flagvalue.AccessFlags, flagvalue.ServiceFlags,
	flagvalue.BackupFlags, flagvalue.LimitFlags, flagvalue.TelemetryFlags,
}

const helpWidth = 100

// UsageFunc returns a cobra usage function that prints a command's flags in groups, and refers to
// related help topics. For a command with subcommands, the returned function just calls
// standard(cmd).
func UsageFunc(standard func(*cobra.Command) error) func(*cobra.Command) error {
	return func(cmd *cobra.Command) error {
		if cmd.HasAvailableSubCommands() {
			return standard(cmd)
		}
		out := cmd.OutOrStderr()
		fmt.Fprintf(out, "Usage:\n  %s\n", cmd.UseLine())
		if len(cmd.Aliases) > 0 {
			fmt.Fprintf(out, "\nAliases:\n  %s\n", cmd.NameAndAliases())
		}
		if cmd.HasExample() {
			fmt.Fprintf(out, "\nExamples:\n%s\n", cmd.Example)
		}
		for _, group := range flagGroups {
			flags := pflag.NewFlagSet("", pflag.ContinueOnError)
			cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
				if flagvalue.Group(f) == group {
					flags.AddFlag(f)
				}
			})
			if flags.HasAvailableFlags() {
				fmt.Fprintf(out, "\n%s\n%s", group, describeFlags(flags))
			}
		}
		fmt.Fprintln(out)
		if IsConnectionFlag(cmd.Flag("endpoints")) {
			fmt.Fprintln(out, "'concord help connection' describes --endpoints, --profile, --timeout, TLS and credentials.")
		}
		fmt.Fprint(out, ExitCodesReference)
		return nil
	}
}

// describeFlags lists flags for the help. It wraps the value of each switch, because pflag would
// add [=true|false] to it, and widen the column of the names.
func describeFlags(flags *pflag.FlagSet) string {
	shown := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.VisitAll(func(f *pflag.Flag) {
		copied := *f
		if f.Value.Type() == "bool" {
			copied.Value = struct{ pflag.Value }{f.Value}
		}
		shown.AddFlag(&copied)
	})
	return shown.FlagUsagesWrapped(helpWidth)
}

// ExitCodesReference is the last line of the help of a command.
const ExitCodesReference = "'concord help exit-codes' lists the exit codes.\n"

// IsConnectionFlag reports whether f is one of the flags that 'concord help connection' describes.
// It returns false if f is nil.
func IsConnectionFlag(f *pflag.Flag) bool {
	return f != nil && flagvalue.Group(f) == clientFlags
}

// ShowFlag lists a connection flag among the command's own flags in the help of cmd. Use it if the
// flag has a special meaning for cmd.
func ShowFlag(cmd *cobra.Command, name string) {
	flagvalue.SetGroup(flagvalue.CommandFlags, cmd.Flag(name))
}

// HelpTopics returns the pages of 'concord help TOPIC', which describe subjects that many commands
// share.
func HelpTopics() []*cobra.Command {
	var connecting cobra.Command
	NewEnv(Streams{}).AddConnectionFlags(&connecting)
	return []*cobra.Command{
		{
			Use: "connection", Short: "Flags and variables for the connection to a cluster",
			Long: "Each command that connects to a cluster has these flags. After 'concord login', it needs none of them.\n\n" +
				describeFlags(connecting.Flags()),
		},
		{
			Use: "exit-codes", Short: "Exit codes of all commands",
			Long: clierr.ExitCodesHelp + "\nCommands that run a program, such as lock and run, describe further codes in their help.",
		},
	}
}
