package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/text/spelling"
)

func checkArgs(cmd *cobra.Command) {
	if check := cmd.Args; check != nil {
		cmd.Args = func(cmd *cobra.Command, args []string) error {
			err := check(cmd, args)
			if err == nil || usererr.IsUsage(err) {
				return err
			}
			return argumentError(cmd, args)
		}
	}
	for _, sub := range cmd.Commands() {
		checkArgs(sub)
	}
}

// argumentError describes an unknown command or a wrong number of arguments. If the
// command accepts arguments, the error does not contain them, because they can be
// secrets.
func argumentError(cmd *cobra.Command, args []string) error {
	if cmd.HasAvailableSubCommands() {
		return unknownCommand(cmd, args)
	}
	names := strings.Fields(cmd.Use)[1:]
	required := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return strings.HasPrefix(name, "[") })
	var err error
	switch {
	case len(names) == 0:
		err = fmt.Errorf("unexpected argument %q: '%s' accepts no arguments", args[0], cmd.CommandPath())
	case len(args) < len(required):
		err = fmt.Errorf("missing argument %s", strings.Join(required[len(args):], " "))
	default:
		err = fmt.Errorf("too many arguments: %d, but '%s' accepts at most %d", len(args), cmd.CommandPath(), len(names))
	}
	hint := "Usage: " + cmd.UseLine()
	if slices.ContainsFunc(args, func(arg string) bool { return !strings.HasPrefix(arg, "-") && cmdutil.CheckKey("", arg) != nil }) {
		hint = "Type flags with - or --, and quotes as \" or ', not with typographic characters."
	}
	return usererr.Usage(err, hint)
}

// rejectUnknownTopics makes 'concord help' and 'concord completion' reject unknown arguments.
func rejectUnknownTopics(root *cobra.Command) {
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	for _, cmd := range root.Commands() {
		switch cmd.Name() {
		case "help":
			cmd.Args = func(_ *cobra.Command, args []string) error {
				topic, rest, err := root.Find(args)
				if err == nil && len(rest) > 0 {
					err = unknownCommand(topic, rest)
				}
				return err
			}
		case "completion":
			cmd.Args = cobra.NoArgs
			cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
		}
	}
}

func flagError(cmd *cobra.Command, err error) error {
	hint := "'" + cmd.CommandPath() + " --help' lists the flags."
	var invalid *pflag.InvalidValueError
	var unknown *pflag.NotExistError
	switch {
	case errors.As(err, &invalid) && errors.Is(err, cmdutil.ErrRepeated):
		err = fmt.Errorf("--%s %w", invalid.GetFlag().Name, cmdutil.ErrRepeated)
	case errors.As(err, &invalid):
		err = flagvalue.InvalidValue("--"+invalid.GetFlag().Name, invalid.GetFlag(), invalid.GetValue(), invalid.Unwrap())
	case errors.As(err, &unknown) && unknown.GetSpecifiedShortnames() == "":
		if similar := similarFlags(cmd, unknown.GetSpecifiedName()); len(similar) > 0 {
			hint = "Did you mean " + strings.Join(similar, " or ") + "? " + hint
		}
	case errors.As(err, &unknown) && unicode.IsDigit(rune(unknown.GetSpecifiedName()[0])):
		return negativeArgument(cmd, "-"+unknown.GetSpecifiedShortnames())
	case errors.As(err, &unknown):
		if len(unknown.GetSpecifiedShortnames()) > 1 { // the argument can be a password
			err = errors.New("unknown shorthand flag in an argument that starts with -")
		}
		hint += " Write -- before an argument that starts with -, for example 'concord put KEY -- -v'."
	}
	return usererr.Usage(err, hint)
}

// negativeArgument is the error for an argument such as -5, which pflag parses as a
// flag.
func negativeArgument(cmd *cobra.Command, arg string) error {
	if strings.Contains(cmd.UseLine(), " TTL") {
		return usererr.Usagef("invalid TTL %q: %w", arg, flagvalue.ErrTTL)
	}
	return usererr.Usage(
		fmt.Errorf("unknown flag %s of '%s'", arg, cmd.CommandPath()),
		"If it is an argument, write -- before the arguments: '"+cmd.CommandPath()+" -- "+arg+"'.",
	)
}

const maxSuggestions = 3

func similarFlags(cmd *cobra.Command, name string) (similar []string) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		part := len(name) >= 3 && (strings.Contains(f.Name, name) || strings.HasPrefix(name, f.Name))
		if !f.Hidden && (part || isSimilar(f.Name, name)) {
			similar = append(similar, "--"+f.Name)
		}
	})
	return similar[:min(len(similar), maxSuggestions)]
}

// isSimilar reports whether two names differ in at most two letters, or only in letter order.
func isSimilar(name, typed string) bool {
	return spelling.Distance(name, typed) <= min(2, len(typed)/3) || sortedLetters(name) == sortedLetters(typed)
}

func sortedLetters(s string) string { return string(slices.Sorted(slices.Values([]byte(s)))) }
