package cmdutil

import (
	"fmt"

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
	clientFlags    = "Connection to the cluster:"
)

var flagGroups = []string{commandFlags, ClusterFlags, AccessFlags, ServiceFlags, BackupFlags, LimitFlags, TelemetryFlags, clientFlags}

const groupKey = "group"

const helpWidth = 100

// SetFlagGroup selects the title under which the help prints f.
func SetFlagGroup(group string, f *pflag.Flag) {
	f.Annotations = map[string][]string{groupKey: {group}}
}

// UsageFunc returns a function that prints the help of a command, with the flags in groups and with
// the exit codes. For a command with subcommands, it calls the function in the parameter standard
// instead.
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
				own := commandFlags
				if annotation := f.Annotations[groupKey]; annotation != nil {
					own = annotation[0]
				}
				if own == group {
					flags.AddFlag(f)
				}
			})
			if flags.HasAvailableFlags() {
				fmt.Fprintf(out, "\n%s\n%s", group, flags.FlagUsagesWrapped(helpWidth))
			}
		}
		fmt.Fprintf(out, "\n%s", clierr.ExitCodesHelp)
		return nil
	}
}
