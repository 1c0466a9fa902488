package cli

import (
	"os"
	"regexp"
	"testing"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
)

func TestManualListsAllCommands(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/commands.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, cmd := range NewRootCommand(cmdutil.Streams{}).Commands() {
		inFirstColumn := regexp.MustCompile(`(?m)^\|[^|]*` + "`" + cmd.Name() + "[ `]")
		if !cmd.Hidden && cmd.Name() != "help" && !inFirstColumn.Match(page) {
			t.Errorf("add 'concord %s' to the table of commands in docs/reference/commands.md", cmd.Name())
		}
	}
}
