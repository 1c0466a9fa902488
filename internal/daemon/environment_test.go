package daemon_test

import (
	"regexp"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/cli"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/daemon"
)

// TestCheckEnvOfOtherCommands: 'concord serve' accepts the environment variables of all other
// commands.
func TestCheckEnvOfOtherCommands(t *testing.T) {
	named := regexp.MustCompile(`CONCORD_[A-Z0-9_]+`)
	found := map[string]bool{}
	var visit func(cmd *cobra.Command)
	visit = func(cmd *cobra.Command) {
		for _, name := range named.FindAllString(cmd.Long, -1) {
			found[name] = true
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			for _, name := range named.FindAllString(f.Usage, -1) {
				found[name] = true
			}
		})
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
	}
	visit(cli.NewRootCommand(cmdutil.Streams{}))
	if len(found) < 4 {
		t.Fatalf("the help contains the variables %v, want at least 4", found)
	}
	for name := range found {
		if err := daemon.CheckVariable(name); err != nil {
			t.Error(err)
		}
	}
}
