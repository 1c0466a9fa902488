package cmdutil

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/internal/sys/envvar"
)

func TestProfileAndChildVariables(t *testing.T) {
	dir := t.TempDir()
	saved := profile.Profile{Path: filepath.Join(dir, "prod.json"), ClusterID: "1", Endpoints: []string{"prod:1"}}
	if err := saved.Save(); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ variable, flags, endpoints, child string }{
		{"", "--timeout 1s", "prod:1", "CONCORD_PROFILE=DIR/prod.json"},
		{"CONCORD_PASSWORD=x", "", "prod:1", "CONCORD_PROFILE=DIR/prod.json"},
		{"CONCORD_PROFILE=prod", "--endpoints b:1", "b:1", "CONCORD_PROFILE=DIR/prod.json"},
		{"CONCORD_ENDPOINTS=a:1", "--profile prod", "prod:1", "CONCORD_ENDPOINTS= CONCORD_PROFILE=DIR/prod.json"},
		{"CONCORD_ENDPOINTS=", "", DefaultEndpoint, ""},
		{"CONCORD_CLIENT_TLS_CA=ca.pem", "", DefaultEndpoint, ""},
		{"", "--token secret", DefaultEndpoint, "CONCORD_ENDPOINTS=" + DefaultEndpoint},
		{"", "--endpoints " + DefaultEndpoint, DefaultEndpoint, "CONCORD_ENDPOINTS=" + DefaultEndpoint},
	} {
		t.Run(c.variable+c.flags, func(t *testing.T) {
			t.Setenv(envvar.ProfileDir, dir)
			if name, value, ok := strings.Cut(c.variable, "="); ok {
				t.Setenv(name, value)
			}
			env, cmd := NewEnv(Streams{}), &cobra.Command{}
			env.AddConnectionFlags(cmd)
			if err := cmd.ParseFlags(strings.Fields(c.flags)); err != nil {
				t.Fatal(err)
			}
			_, err := env.Profile()
			child := strings.ReplaceAll(strings.Join(env.ConnectionVariables(), " "), dir, "DIR")
			if err != nil || env.Endpoints != c.endpoints || child != c.child {
				t.Errorf("endpoints %s, variables %q, error %v; want %s and %q", env.Endpoints, child, err, c.endpoints, c.child)
			}
		})
	}
}
