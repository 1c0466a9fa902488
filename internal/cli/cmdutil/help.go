package cmdutil

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/cli/clierr"
)

// The titles of the flag groups in the help. Flags without a group are printed under
// commandFlags.
const (
	commandFlags   = "Flags:"
	ClusterFlags   = "Cluster:"
	AccessFlags    = "TLS and access:"
	ServiceFlags   = "Service discovery:"
	BackupFlags    = "Scheduled backups:"
	LimitFlags     = "Limits:"
	TelemetryFlags = "Log, metrics and traces:"
	clientFlags    = "connection" // printed only in the help topic
)

var flagGroups = []string{commandFlags, ClusterFlags, AccessFlags, ServiceFlags, BackupFlags, LimitFlags, TelemetryFlags}

const groupKey = "group"

const helpWidth = 100

// SetFlagGroup selects the title under which the help prints f.
func SetFlagGroup(group string, f *pflag.Flag) {
	if f.Annotations == nil {
		f.Annotations = map[string][]string{}
	}
	f.Annotations[groupKey] = []string{group}
}

// FlagGroup returns the title under which the help prints f.
func FlagGroup(f *pflag.Flag) string {
	if annotation := f.Annotations[groupKey]; annotation != nil {
		return annotation[0]
	}
	return commandFlags
}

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
				if FlagGroup(f) == group {
					flags.AddFlag(f)
				}
			})
			if flags.HasAvailableFlags() {
				fmt.Fprintf(out, "\n%s\n%s", group, flags.FlagUsagesWrapped(helpWidth))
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

// ExitCodesReference is the last line of the help of a command.
const ExitCodesReference = "'concord help exit-codes' lists the exit codes.\n"

// IsConnectionFlag reports whether f is one of the flags that 'concord help connection' describes.
// It returns false if f is nil.
func IsConnectionFlag(f *pflag.Flag) bool {
	return f != nil && slices.Contains(f.Annotations[groupKey], clientFlags)
}

// ShowFlag lists a connection flag among the command's own flags in the help of cmd. Use it if the
// flag has a special meaning for cmd.
func ShowFlag(cmd *cobra.Command, name string) { SetFlagGroup(commandFlags, cmd.Flag(name)) }

// HelpTopics returns the pages of 'concord help TOPIC', which describe subjects that many commands
// share.
func HelpTopics() []*cobra.Command {
	var connecting cobra.Command
	NewEnv(Streams{}).AddConnectionFlags(&connecting)
	return []*cobra.Command{
		{
			Use: "connection", Short: "Flags and variables for the connection to a cluster",
			Long: "Each command that connects to a cluster has these flags. After 'concord login', it needs none of them.\n\n" +
				connecting.Flags().FlagUsagesWrapped(helpWidth),
		},
		{
			Use: "exit-codes", Short: "Exit codes of all commands",
			Long: clierr.ExitCodesHelp + "\nCommands that run a program, such as lock and run, describe further codes in their help.",
		},
	}
}
