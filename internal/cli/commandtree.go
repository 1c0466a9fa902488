package cli

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
)

// commandInfo describes a CLI command and its subcommands. The tool in tools/packages generates the
// man pages from it, so that the concord binary needs no library for that.
type commandInfo struct {
	Use      string        `json:"use"`
	Aliases  []string      `json:"aliases,omitempty"`
	Short    string        `json:"short"`
	Long     string        `json:"long,omitempty"`
	Example  string        `json:"example,omitempty"`
	Flags    []flagInfo    `json:"flags,omitempty"`
	Commands []commandInfo `json:"commands,omitempty"`
}

type flagInfo struct {
	Name      string `json:"name"`
	Shorthand string `json:"shorthand,omitempty"`
	Type      string `json:"type"`
	Default   string `json:"default,omitempty"`
	Usage     string `json:"usage"`
}

func newCommandTreeCommand(std cmdutil.Streams) *cobra.Command {
	return &cobra.Command{
		Use: "__commands", Short: "Print all commands and their flags as JSON", Hidden: true, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return output.PrintJSON(std.Out, commandTree(cmd.Root())) },
	}
}

func commandTree(cmd *cobra.Command) commandInfo {
	info := commandInfo{Use: cmd.Use, Aliases: cmd.Aliases, Short: cmd.Short, Long: cmd.Long, Example: cmd.Example}
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden && f.Name != "help" {
			info.Flags = append(info.Flags, flagInfo{f.Name, f.Shorthand, f.Value.Type(), f.DefValue, f.Usage})
		}
	})
	for _, sub := range cmd.Commands() {
		if sub.Name() != "help" && !strings.HasPrefix(sub.Name(), "__") {
			info.Commands = append(info.Commands, commandTree(sub))
		}
	}
	return info
}
