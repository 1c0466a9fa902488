package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/input/usererr"
)

// checkCommandName returns an error if cmd only groups other commands, and args name none of them.
// It must precede the parsing of flags, which would report the flags of the missing command.
func checkCommandName(cmd *cobra.Command, args []string) error {
	isGroup := cmd.HasAvailableSubCommands() && cmd.Use == cmd.Name()
	if !isGroup {
		return nil
	}
	for i := 0; i < len(args) && args[i] != "--"; i++ {
		switch arg := args[i]; {
		case arg == cobra.ShellCompRequestCmd, arg == cobra.ShellCompNoDescRequestCmd: // cobra adds them later
			return nil
		case !strings.HasPrefix(arg, "-"):
			return unknownCommand(cmd, args[i:])
		case !strings.Contains(arg, "=") && i+1 < len(args):
			i++ // the value of the flag
			if sub, _, _ := cmd.Find(args[i : i+1]); sub != cmd {
				return nil // the command exists, so the flag is wrong
			}
		}
	}
	return nil
}

// unknownCommand returns the error for words[0], which is no subcommand of cmd.
func unknownCommand(cmd *cobra.Command, words []string) error {
	hint := "'" + cmd.CommandPath() + " --help' lists the commands."
	if !cmd.HasParent() {
		hint = "'concord help commands' lists the commands."
	}
	similar := equivalentCommands(cmd, words)
	if len(similar) == 0 {
		similar = similarCommands(cmd, words[0])
	}
	if len(similar) > 0 {
		hint = "Did you mean '" + strings.Join(similar, "' or '") + "'?"
	}
	return usererr.Usage(fmt.Errorf("unknown command %q for %q", words[0], cmd.CommandPath()), hint)
}

// foreignCommands maps the usual commands of other tools to those of Concord.
var foreignCommands = map[string][]string{
	// etcdctl
	"endpoint":               {"cluster status"},
	"member":                 {"cluster members"},
	"member add":             {"cluster invite", "cluster add"},
	"member promote":         {"cluster promote"},
	"member remove":          {"cluster remove"},
	"role grant-permission":  {"role grant"},
	"role revoke-permission": {"role revoke"},
	"user grant-role":        {"user grant"},
	"user revoke-role":       {"user revoke"},

	// Consul
	"acl":                 {"token", "role"},
	"agent":               {"serve", "init"},
	"agent -dev":          {"dev"},
	"backup inspect":      {"backup verify"}, // snapshot is another name of backup
	"catalog":             {"service ls"},
	"catalog nodes":       {"cluster members"},
	"force-leave":         {"cluster remove"},
	"info":                {"cluster status"},
	"keygen":              {"secret"},
	"kv":                  {"get", "put", "del"},
	"kv delete":           {"del"},
	"kv export":           {"dump"},
	"kv get":              {"get"},
	"kv import":           {"load"},
	"kv put":              {"put"},
	"maint":               {"service disable"},
	"operator":            {"cluster"},
	"operator autopilot":  {"cluster autopilot"},
	"operator raft":       {"cluster members"},
	"services deregister": {"service deregister"},
	"services register":   {"service register"},

	// Others
	"export": {"dump"},
	"health": {"cluster status"},
	"keys":   {"ls"},
	"server": {"serve"},
	"status": {"cluster status"},
}

// equivalentCommands returns the entry of foreignCommands for the first two words after cmd, or
// else for the first.
func equivalentCommands(cmd *cobra.Command, words []string) (equivalent []string) {
	parents := strings.Fields(cmd.CommandPath())[1:]
	for n := min(2, len(words)); n > 0 && equivalent == nil; n-- {
		for _, name := range foreignCommands[strings.Join(slices.Concat(parents, words[:n]), " ")] {
			equivalent = append(equivalent, "concord "+name)
		}
	}
	return equivalent
}

// similarCommands suggests what the user may have meant by an unknown subcommand of cmd.
func similarCommands(cmd *cobra.Command, name string) (similar []string) {
	hasSynonym := func(sub *cobra.Command) bool { return slices.Contains(sub.SuggestFor, name) }
	// If the typed name is a known synonym of a command, do not guess from its spelling.
	isSynonym := slices.ContainsFunc(cmd.Commands(), hasSynonym)
	for _, sub := range cmd.Commands() {
		part := strings.HasPrefix(sub.Name(), name) || strings.HasPrefix(name, sub.Name())
		if sub.IsAvailableCommand() && (hasSynonym(sub) || !isSynonym && (part || isSimilar(sub.Name(), name))) {
			similar = append(similar, sub.CommandPath())
		}
		for _, deeper := range sub.Commands() {
			if deeper.Name() == name && !isSynonym {
				similar = append(similar, deeper.CommandPath())
			}
		}
	}
	return similar[:min(len(similar), maxSuggestions)]
}
