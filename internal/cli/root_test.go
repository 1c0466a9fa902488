package cli

import (
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
)

func TestShortCommandTree(t *testing.T) {
	all := NewRootCommand(cmdutil.Streams{}).Commands()
	for _, want := range all {
		args := []string{want.Name()}
		got, _, err := newRootFor(args, cmdutil.Streams{}).Find(args)
		if err != nil || got.UsageString() != want.UsageString() {
			t.Errorf("%s: got the usage %q (%v), want %q", args, got.UsageString(), err, want.UsageString())
		}
	}
	for first, want := range map[string]int{"get": 3, "gte": len(all), "help": len(all), "--help": len(all), "__complete": len(all)} {
		if got := len(newRootFor([]string{first, "get"}, cmdutil.Streams{}).Commands()); got != want {
			t.Errorf("%s: got %d commands including help and completion, want %d", first, got, want)
		}
	}
}

// runText returns the exit code of a command, and all its output.
func runText(t *testing.T, args string) (int, string) {
	var out strings.Builder
	code := Run(t.Context(), strings.Fields(args), cmdutil.Streams{Out: &out, Err: &out})
	return code, out.String()
}

func TestFirstHelpPageFitsOnOneScreen(t *testing.T) {
	for _, args := range []string{"", "help", "--help"} {
		code, page := runText(t, args)
		if lines := strings.Count(page, "\n"); code != 0 || lines > 23 || !strings.Contains(page, "'concord help commands'") {
			t.Errorf("concord %s: got the code %d and %d lines, want 0 and at most 23 that name all commands:\n%s", args, code, lines, page)
		}
		for line := range strings.Lines(page) {
			if len(line) > 80 {
				t.Errorf("the line %q has %d columns, want fewer than 80", line, len(line)-1)
			}
		}
	}
	_, all := runText(t, "help commands")
	for _, cmd := range NewRootCommand(cmdutil.Streams{}).Commands() {
		if cmd.IsAvailableCommand() && !strings.Contains(all, "\n  "+cmd.Name()+" ") {
			t.Errorf("the list of all commands lacks %s:\n%s", cmd.Name(), all)
		}
	}
}

func TestUnknownCommandPrecedesItsFlags(t *testing.T) {
	for args, want := range map[string]string{
		"export --prefix app/":          "Did you mean 'concord dump'?",
		"server --data-dir d":           "Did you mean 'concord serve'?",
		"agent -dev":                    "Did you mean 'concord dev'?",
		"member list -w table":          "Did you mean 'concord cluster members'?",
		"--endpoints a:1 member remove": "Did you mean 'concord cluster remove'?",
		"--user=a:b endpoint health":    "Did you mean 'concord cluster status'?",
		"kv put a b":                    "Did you mean 'concord put'?",
		"help kv get":                   "Did you mean 'concord get'?",
		"keys":                          "Did you mean 'concord ls'?",
		"snapshot inspect f":            "Did you mean 'concord backup verify'?",
		"user grant-role a b":           "Did you mean 'concord user grant'?",
		"cluster nosuch --force":        `unknown command "nosuch" for "concord cluster"`,
		"nosuch --help":                 "'concord help commands' lists the commands",
		"--nosuch get a":                "unknown flag: --nosuch",
		"lock name --nosuch":            "unknown flag: --nosuch",
	} {
		if code, got := runText(t, args); code != 2 || !strings.Contains(got, want) {
			t.Errorf("concord %s: got the code %d and %q, want 2 and %q", args, code, got, want)
		}
	}
}

func TestSuggestedCommandsExist(t *testing.T) {
	root := NewRootCommand(cmdutil.Streams{})
	for foreign, equivalent := range foreignCommands {
		code, got := runText(t, foreign)
		for _, name := range equivalent {
			if cmd, _, _ := root.Find(strings.Fields(name)); cmd.CommandPath() != "concord "+name {
				t.Errorf("%s: the command %q does not exist", foreign, name)
			}
			if code != 2 || !strings.Contains(got, "'concord "+name+"'") {
				t.Errorf("concord %s: got the code %d and %q, want 2 and the suggestion %q", foreign, code, got, name)
			}
		}
	}
}
