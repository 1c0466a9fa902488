package cmdutil

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestConnectionVariables(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	t.Setenv("CONCORD_ENDPOINTS", "a:1")
	t.Setenv("CONCORD_CLIENT_TLS_CA", "ca.pem")
	for flags, want := range map[string]string{
		"":                         "",
		"--endpoints b:1,c:1":      "CONCORD_ENDPOINTS=b:1,c:1",
		"--token secret":           "",
		"--user ann:secret":        "",
		"--user ann":               "CONCORD_TOKEN= CONCORD_TOKEN_FILE= CONCORD_JWT_SOURCE= CONCORD_USER=ann",
		"--token-file t":           "CONCORD_TOKEN= CONCORD_TOKEN_FILE=DIR/t",
		"--endpoint-order random":  "CONCORD_ENDPOINT_ORDER=random",
		"--tls-ca=":                "CONCORD_CLIENT_TLS_CA=",
		"--tls-server-name n":      "CONCORD_CLIENT_TLS_SERVER_NAME=n",
		"--tls-cert c --tls-key k": "CONCORD_CLIENT_TLS_CERT=DIR/c CONCORD_CLIENT_TLS_KEY=DIR/k",
	} {
		env, cmd := NewEnv(Streams{}), &cobra.Command{}
		env.AddConnectionFlags(cmd)
		if err := cmd.ParseFlags(strings.Fields(flags)); err != nil {
			t.Fatal(err)
		}
		if got := strings.ReplaceAll(strings.Join(env.ConnectionVariables(), " "), dir, "DIR"); got != want {
			t.Errorf("variables for %q = %q; want %q", flags, got, want)
		}
	}
}

func TestInheritMembers(t *testing.T) {
	t.Setenv(membersVariable, "a:1;b:1,c:1")
	for _, c := range [][3]string{{"put", "a:1", "a:1,b:1,c:1"}, {"put", "d:1", "d:1"}, {"defrag", "a:1", "a:1"}} {
		t.Setenv("CONCORD_ENDPOINTS", c[1])
		env, cmd := NewEnv(Streams{}), &cobra.Command{Use: c[0]}
		if c[0] == "put" {
			cmd.Annotations = Properties(AnyMember)
		}
		env.AddConnectionFlags(cmd)
		cmd.PreRun(cmd, nil)
		if env.Endpoints != c[2] {
			t.Errorf("%s with the endpoint %s: got %s, want %s", c[0], c[1], env.Endpoints, c[2])
		}
	}
}
