package cli

import (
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
