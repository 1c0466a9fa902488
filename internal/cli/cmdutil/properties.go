package cmdutil

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

// A Property marks a CLI command as having a certain behavior. For example, [WritesKeys] marks the
// commands that write keys. Use [Properties] to attach it to a command.
type Property struct{ key, flags string }

var (
	// Writes marks a command whose changes are recorded in the cluster's history. Such a command
	// gets the flag --message.
	Writes = Property{key: "writes"}
	// WritesKeys marks a command that writes ordinary keys. It gets the flag --override-schema in
	// addition to --message; see [Writes].
	WritesKeys = Property{"writes", "override-schema"}
	// LongRunning marks a command that runs until it is interrupted. Such a command may connect to
	// any member, even one that --endpoints does not list. Do not use it for a command that must
	// reach one specific member.
	LongRunning = LongRunningWithout()
	// AnyMember marks a short-lived command that may connect to any member. Besides its configured
	// endpoints, it uses the member addresses that it inherits from its parent process. Like a
	// long-running command, it follows the order of endpoints in a profile.
	AnyMember = Property{key: "any-member"}
	// RunsMembers marks a command that runs cluster members in its own process. The Go runtime of
	// that process is tuned for members.
	RunsMembers = Property{key: "runs-members"}
	// MayRunMember marks a setup command, such as 'concord join', whose process can go on to run
	// the new member. Whether it does depends on the arguments.
	MayRunMember = Property{key: "may-run-member"}
	// Temporary marks a CLI command that runs temporary cluster members; see [RunsMembers]. Such a
	// command deletes the members' data when its terminal is closed.
	Temporary = Property{key: "temporary"}
)

// LongRunningWith is like [LongRunning], but applies only if one of the given boolean flags is set.
func LongRunningWith(switches ...string) Property {
	return Property{"long-running-with", strings.Join(switches, " ")}
}

// LongRunningWithout is like [LongRunning], but applies only if none of the given boolean flags is
// set.
func LongRunningWithout(switches ...string) Property {
	return Property{"long-running", strings.Join(switches, " ")}
}

// SingleValue returns a command property that allows only one value for each of the named flags;
// see [RejectRepeated].
func SingleValue(flags ...string) Property { return Property{"single-value", strings.Join(flags, " ")} }

// Properties encodes the properties of a CLI command as a map. Assign the result to
// [cobra.Command.Annotations].
func Properties(all ...Property) map[string]string {
	annotations := map[string]string{}
	for _, p := range all {
		annotations[p.key] = p.flags
	}
	return annotations
}

// Has reports whether the command has the property p. It returns false if cmd is nil.
func Has(cmd *cobra.Command, p Property) bool {
	if cmd == nil {
		return false
	}
	_, ok := cmd.Annotations[p.key]
	return ok
}

// flagsIn returns the flags of cmd to which the property p applies. For example, if cmd declares
// SingleValue("config"), the result for that property is ["config"].
func (p Property) flagsIn(cmd *cobra.Command) []string { return strings.Fields(cmd.Annotations[p.key]) }

// IsLongRunning reports whether the command keeps running until the user interrupts it. cmd can be
// nil.
func IsLongRunning(cmd *cobra.Command) bool {
	isOn := func(flag string) bool { return cmd.Flag(flag).Value.String() == "true" }
	if Has(cmd, LongRunning) {
		return !slices.ContainsFunc(LongRunning.flagsIn(cmd), isOn)
	}
	return cmd != nil && slices.ContainsFunc(LongRunningWith().flagsIn(cmd), isOn)
}

// ApplyProperties sets up the flags of cmd and of all its subcommands, according to each [Property]
// that a command is marked with. For example, a command marked with [Writes] gets the flag
// --message.
func ApplyProperties(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		ApplyProperties(sub)
	}
	if Has(cmd, Writes) {
		addAuthorFlags(cmd)
	}
	flagvalue.Prepare(cmd.Flags())
	RejectRepeated(cmd.Flags(), SingleValue().flagsIn(cmd)...)
}

// addAuthorFlags adds the flag --message to cmd, and --override-schema if cmd writes keys.
func addAuthorFlags(cmd *cobra.Command) {
	message, run := cmd.Flags().StringP("message", "m", "", "reason for the change, which the history records"), cmd.RunE
	flagvalue.OnEmpty(cmd.Flags(), flagvalue.Accept, "message")
	override := false
	for _, name := range Writes.flagsIn(cmd) {
		cmd.Flags().BoolVar(&override, name, false, "write in spite of a schema; only for administrators, and recorded in the audit")
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		author := kv.Author{Message: *message, OverrideSchema: override}
		if err := author.Check(); err != nil {
			return usererr.Usagef("invalid value for --message: %v; nothing was done", err)
		}
		// Put --message and --override-schema into the context, so that the client sends them with
		// each call.
		cmd.SetContext(kv.WithAuthor(cmd.Context(), author))
		return run(cmd, args)
	}
}
