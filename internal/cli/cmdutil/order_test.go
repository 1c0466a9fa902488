package cmdutil

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/internal/sys/envvar"
)

func TestOrderOfEndpoints(t *testing.T) {
	dir := t.TempDir()
	saved := profile.Profile{Path: filepath.Join(dir, "prod.json"), ClusterID: "1", Endpoints: []string{"a:1", "b:1"}}
	saved.EndpointOrder = "random"
	if err := saved.Save(); err != nil {
		t.Fatal(err)
	}
	t.Setenv(envvar.ProfileDir, dir)
	const invalid = "invalid"
	for _, c := range []struct {
		command         Property
		variable, flags string
		want            client.EndpointOrder
	}{
		{LongRunning, "", "", client.RandomOrder},
		{AnyMember, "", "", client.RandomOrder},
		{AnyMember, "", "--profile prod --endpoints b:1,a:1", ""},
		{AnyMember, "random", "--endpoints b:1,a:1", client.RandomOrder},
		{AnyMember, "listed", "", client.ListedOrder},
		{AnyMember, "listed", "--endpoint-order prefer-first", client.PreferFirstOrder},
		{Writes, "random", "", client.FixedOrder},
		{Writes, "", "--endpoint-order random", client.RandomOrder},
		{Writes, "nearest", "", invalid},
	} {
		t.Setenv(envvar.EndpointOrder, c.variable)
		env, cmd := NewEnv(Streams{}), &cobra.Command{Annotations: Properties(c.command)}
		env.AddConnectionFlags(cmd)
		if err := cmd.ParseFlags(strings.Fields(c.flags)); err != nil {
			t.Fatal(err)
		}
		cfg, err := env.ClientConfig()
		if err != nil {
			cfg.EndpointOrder = invalid
		}
		if cfg.EndpointOrder != c.want {
			t.Errorf("%+v: got the order %q, error %v", c, cfg.EndpointOrder, err)
		}
	}
}
