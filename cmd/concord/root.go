package main

import (
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord"
)

const rootHelp = `Concord is a strongly consistent key-value store for coordination,
configuration and service discovery. It supports the etcd v3 API.

  concord dev                     run a temporary cluster on this machine
  concord serve                   run one member of a cluster
  concord put greeting hello      write a key
  concord get greeting            read a key
  concord watch --prefix svc/     print changes as they happen

` + exitCodesHelp

// renamedFlags maps old flag names, which still work but are not in the help, to the current names.
var renamedFlags = map[string]string{
	"expect": "bootstrap-expect", "level": "consistency", "slow-reader": "slow-reader-timeout", "slow-request": "slow-request-threshold",
}

// newRootCommand returns the root command. It may omit subcommands that the command line args does
// not need. If args is empty, it adds all subcommands.
func newRootCommand(std stdio, args ...string) *cobra.Command {
	g := &globals{std: std}
	root := newCommandGroup("concord", "A strongly consistent key-value store", rootHelp)
	root.SilenceErrors, root.SilenceUsage, root.Version = true, true, concord.Version
	root.SetIn(std.in)
	root.SetOut(std.out)
	root.SetErr(std.err)
	root.SetFlagErrorFunc(flagError)
	root.SetUsageFunc(usageFunc(root.UsageFunc()))
	root.SetGlobalNormalizationFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		if current := renamedFlags[name]; current != "" {
			name = current
		}
		return pflag.NormalizedName(name)
	})
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		if !cmd.Flags().Changed("timeout") {
			g.connectTimeout = time.Second
		}
		if cmd.Flags().Lookup("endpoints") != nil {
			if err := checkClientEnv(os.Environ()); err != nil {
				return err
			}
		}
		return g.setOutput(cmd)
	}
	addCommands(root, g, args)
	rejectUnknownTopics(root)
	checkArgs(root)
	g.addCompletion(root)
	return root
}

// addCommands adds the top-level commands to root, in the order in which the help lists them. It
// returns as soon as it has added the command with the name args[0]. Creating all commands would
// take 12 % of the run time of 'concord get'.
func addCommands(root *cobra.Command, g *globals, args []string) {
	type constructors = []func(*globals) *cobra.Command
	for _, group := range []struct {
		title    string
		commands constructors
	}{
		{"Keys and leases:", constructors{newGetCommand, newPutCommand, newDelCommand, newListCommand, newUsageCommand,
			newTxnCommand, newFindCommand, newWatchCommand, newWaitCommand, newLeaseCommand, newLockCommand, newElectCommand}},
		{"Configuration:", constructors{newApplyCommand, newDumpCommand, newLoadCommand, newEditCommand, newRunCommand}},
		{"Service discovery:", constructors{newServiceCommand, newDNSCommand}},
		{"Members and clusters:", constructors{newServeCommand, newInitCommand, newSecretCommand, newTLSCommand, newDevCommand,
			newEtcdCommand, newClusterCommand, newTopCommand, newLogLevelCommand, newAlarmCommand, newCompactCommand, newDefragCommand}},
		{"Backup and import:", constructors{newBackupCommand, newCheckCommand, newImportCommand}},
		{"Authentication and permissions:", constructors{newAuthCommand, newUserCommand, newRoleCommand, newTokenCommand, newCanCommand}},
	} {
		root.AddGroup(&cobra.Group{ID: group.title, Title: group.title})
		for _, newCommand := range group.commands {
			cmd := newCommand(g)
			cmd.GroupID = group.title
			root.AddCommand(cmd)
			if len(args) > 0 && args[0] == cmd.Name() {
				return
			}
		}
	}
	root.AddCommand(newVersionCommand(g), newCommandTreeCommand(g))
}

// newCommandGroup returns a command with subcommands. Without a subcommand, it prints
// its help.
func newCommandGroup(use, short, long string, cmds ...*cobra.Command) *cobra.Command {
	group := &cobra.Command{
		Use: use, Short: short, Long: long, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	group.AddCommand(cmds...)
	return group
}

// addOutputFlag adds the flag --output to cmd. The first of the supported formats is
// the default.
func (g *globals) addOutputFlag(cmd *cobra.Command, formats ...string) {
	cmd.Flags().StringVarP(&g.output, "output", "o", formats[0], "output format: "+strings.Join(formats, ", "))
	_ = cmd.Flags().SetAnnotation("output", formatsKey, formats) // the flag exists
	completeValues(cmd, "output", formats)
}

const formatsKey = "formats"

// setOutput validates --output. If the flag is not set, it sets g.output to the default of cmd.
// This is necessary because all commands share g.output, but have different defaults.
func (g *globals) setOutput(cmd *cobra.Command) error {
	f := cmd.Flags().Lookup("output")
	if f == nil {
		return nil
	}
	if !f.Changed {
		g.output = f.DefValue
	}
	if formats := f.Annotations[formatsKey]; !slices.Contains(formats, g.output) {
		return usagef("invalid value %q for --output: must be %s", g.output, oneOf(formats))
	}
	return nil
}

// oneOf returns the values as "a, b or c".
func oneOf(values []string) string {
	last := len(values) - 1
	if last < 1 {
		return strings.Join(values, "")
	}
	return strings.Join(values[:last], ", ") + " or " + values[last]
}
