package cmdutil

import (
	"errors"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/input/flagvalue"
)

func TestFlagGroupKeepsThePolicyForEmptyValues(t *testing.T) {
	var cmd cobra.Command
	var warning strings.Builder
	NewEnv(Streams{}).AddConnectionFlags(&cmd)
	if err := errors.Join(cmd.Flags().Set("tls-ca", ""), flagvalue.Check(cmd.Flags(), &warning)); err != nil || warning.Len() == 0 {
		t.Errorf("got the error %v and the warning %q, want only a warning", err, warning.String())
	}
}

func TestHelpShowsSwitchesWithoutValue(t *testing.T) {
	var cmd cobra.Command
	cmd.Flags().Bool("yes", false, "do not ask")
	if got, want := describeFlags(cmd.Flags()), "      --yes   do not ask\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
