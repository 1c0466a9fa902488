package serve

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/profile"
	"github.com/concord-kv/concord/internal/setup"
	"github.com/concord-kv/concord/test/loopback"
)

// A script replaces systemctl. It reports a failed service, and records the settings at each start.
func TestFailedServiceKeepsAddresses(t *testing.T) {
	dir, old, changed := t.TempDir(), loopback.For(t), loopback.For(t)
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	m := &machine{Layout: setup.Layout{Dir: dir, Service: true}, flags: NewJoinCommand(cmdutil.Streams{}).Flags()}
	own := profile.Profile{Path: m.ProfileFile("prod"), ClusterID: "1", Endpoints: []string{old}}
	script := "#!/bin/sh\ncd \"${0%/*}\"\ncase $1 in show) echo failed;; *start) cat concord.yaml >>starts;; esac\n"
	for _, err := range []error{
		own.Save(), m.flags.Set("client-addr", changed),
		os.WriteFile(m.SettingsFile(), []byte("client-addr: "+old+"\n"), 0o600),
		os.WriteFile(filepath.Join(dir, "systemctl"), []byte(script), 0o700),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	err := m.start(t.Context(), &setup.State{Cluster: "prod"}, nil)
	if err == nil || !strings.Contains(err.Error(), "not saved: the service concord has failed") {
		t.Errorf("got %v, want the failure of the service", err)
	}
	starts, err := os.ReadFile(filepath.Join(dir, "starts"))
	if want := "client-addr: " + changed + "\nclient-addr: " + old + "\n"; string(starts) != want {
		t.Errorf("the service was started with %q, %v; want %q", starts, err, want)
	}
	if p, err := profile.Load(own.Path); err != nil || p.Endpoints[0] != old {
		t.Errorf("got the profile %+v, %v; want the endpoint %s", p, err, old)
	}
}
