package daemon

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/setup"
)

func TestLostKeyFilesNeedAJoin(t *testing.T) {
	layout := setup.Layout{Dir: t.TempDir()}
	if err := os.WriteFile(layout.StateFile(), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	s := DefaultSettings()
	s.Cluster.Name = "prod"
	s.Cluster.SecretFile = filepath.Join(layout.KeysDir(), "secret")
	s.TLS.Authority = layout.KeysDir()
	for file, err := range map[string]error{"secret": s.Check(), "authority": s.openKeys()} {
		if err == nil || !strings.Contains(clierr.HintFor(err), "'concord join'") {
			t.Errorf("without the %s: got %v, want the advice to join", file, err)
		}
	}
}
