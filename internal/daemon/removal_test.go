package daemon

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/cli/clierr"
)

// A removed member would join the cluster again if systemd restarted it.
func TestUnitDoesNotRestartRemovedMember(t *testing.T) {
	unit, err := os.ReadFile("../../deploy/systemd/concord.service")
	if err != nil {
		t.Fatal(err)
	}
	want := fmt.Sprintf("\nRestartPreventExitStatus=%d\n", clierr.Report(io.Discard, concord.ErrRemoved))
	if !strings.Contains(string(unit), want) {
		t.Errorf("the unit does not contain %q", want)
	}
}
