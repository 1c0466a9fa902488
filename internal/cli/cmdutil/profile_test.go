package cmdutil

import (
	"crypto/x509"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/test/harness/virtual"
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
		{"CONCORD_ENDPOINTS=", "", flagvalue.DefaultEndpoint, ""},
		{"CONCORD_CLIENT_TLS_CA=ca.pem", "", flagvalue.DefaultEndpoint, ""},
		{"", "--token secret", flagvalue.DefaultEndpoint, "CONCORD_ENDPOINTS=" + flagvalue.DefaultEndpoint},
		{"", "--endpoints " + flagvalue.DefaultEndpoint, flagvalue.DefaultEndpoint, "CONCORD_ENDPOINTS=" + flagvalue.DefaultEndpoint},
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

func TestIgnoredProfileIsNamed(t *testing.T) {
	dir := t.TempDir()
	saved := profile.Profile{Path: filepath.Join(dir, "prod.json"), ClusterID: "1", Endpoints: []string{"prod:1"}}
	if err := saved.Save(); err != nil {
		t.Fatal(err)
	}
	const ignored = ", the command ignores the profile prod and connects to " + flagvalue.DefaultEndpoint +
		"; for the cluster of a profile, add --profile prod"
	for _, c := range []struct{ variable, flags, note string }{
		{"", "--token secret", "note: because of --token" + ignored + "\n"},
		{"CONCORD_TOKEN=secret", "", "note: because of CONCORD_TOKEN" + ignored + ", and replace the variable with a flag\n"},
		{"", "", ""},
		{"", "--token secret --profile prod", ""},
		{"", "--token secret --endpoints a:1", ""},
		{"CONCORD_ENDPOINTS=a:1", "--token secret", ""},
		{"CONCORD_PROFILE_DIR=" + t.TempDir(), "--token secret", ""},
	} {
		name, value, hasVariable := strings.Cut(c.variable, "=")
		t.Run(name+c.flags, func(t *testing.T) {
			t.Setenv(envvar.ProfileDir, dir)
			if hasVariable {
				t.Setenv(name, value)
			}
			var notes strings.Builder
			env, cmd := NewEnv(Streams{Err: &notes}), &cobra.Command{}
			env.AddConnectionFlags(cmd)
			if err := cmd.ParseFlags(strings.Fields(c.flags)); err != nil {
				t.Fatal(err)
			}
			for range 2 { // a command can connect several times
				if _, err := env.ClientConfig(); err != nil {
					t.Fatal(err)
				}
			}
			if notes.String() != c.note {
				t.Errorf("got %q, want %q", &notes, c.note)
			}
		})
	}
}

// brokenMembers records which addresses a client dials. Its listeners close each connection, so the
// client tries all its endpoints.
type brokenMembers struct {
	mu        sync.Mutex
	contacted []string
}

func (b *brokenMembers) start(t *testing.T, name string) (addr string) {
	l := virtual.Listen(t)
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			b.mu.Lock()
			b.contacted = append(b.contacted, name)
			b.mu.Unlock()
			_ = conn.Close()
		}
	}()
	return l.Addr().String()
}

func (b *brokenMembers) wasContacted(name string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Contains(b.contacted, name)
}

func TestCommandFollowsProfile(t *testing.T) {
	for name, c := range map[string]struct {
		child, flag, oneEndpoint bool
		movesEarly               bool // before the command has created its client
		follows                  bool
	}{
		"plain":              {follows: true},
		"child of a lock":    {child: true, follows: true},
		"moved at the start": {movesEarly: true, follows: true},
		"--endpoints":        {flag: true},
		"for one endpoint":   {oneEndpoint: true},
	} {
		virtual.Subtest(t, name, func(t *testing.T) {
			var members brokenMembers
			old, learned, moved := members.start(t, "old"), members.start(t, "learned"), members.start(t, "moved")
			path := filepath.Join(t.TempDir(), "prod.json")
			save := func(endpoint string) {
				p := profile.Profile{Path: path, ClusterID: "1", Endpoints: []string{endpoint}}
				if err := p.Save(); err != nil {
					t.Fatal(err)
				}
			}
			save(old)
			args := []string{"--profile", path, "--timeout", "10s"}
			if c.flag {
				args = append(args, "--endpoints", old)
			}
			if c.child {
				t.Setenv(membersVariable, old+";"+learned)
			}
			env := startCommand(t, args...)
			if c.oneEndpoint {
				env = env.ForEndpoint(old)
			}
			if c.movesEarly {
				save(moved)
			}
			client, err := env.Connect()
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()

			_, _ = client.Put(t.Context(), "a", "1") // no member works
			if got := members.wasContacted("learned"); got != c.child {
				t.Errorf("contact with the member that the parent has learned: got %v, want %v", got, c.child)
			}
			save(moved)
			_, _ = client.Put(t.Context(), "a", "1")
			if got := members.wasContacted("moved"); got != c.follows {
				t.Errorf("contact with the new address in the profile: got %v, want %v", got, c.follows)
			}
		})
	}
}

func TestCommandFollowsOnlyTokenOfProfile(t *testing.T) {
	saved := profile.Profile{Path: filepath.Join(t.TempDir(), "prod.json"), ClusterID: "1", Endpoints: []string{"prod:1"}, Token: "old"}
	if err := saved.Save(); err != nil {
		t.Fatal(err)
	}
	plain := startCommand(t, "--profile", saved.Path)
	withFlag := startCommand(t, "--profile", saved.Path, "--token", "reader")
	anonymous := profile.Caller{Profile: saved.Path, Login: &profile.Login{}}
	t.Setenv(envvar.ProfileCaller, strings.TrimPrefix(anonymous.Variable(), envvar.ProfileCaller+"="))
	child := startCommand(t, "--profile", saved.Path)
	saved.Token = "new"
	if err := saved.Save(); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		env  *Env
		want string
	}{"plain": {plain, "new"}, "--token": {withFlag, "reader"}, "child without credentials": {child, ""}} {
		cfg, err := c.env.ClientConfig()
		got := cfg.Token
		if cfg.LoadToken != nil {
			got = cfg.LoadToken()
		}
		if err != nil || got != c.want {
			t.Errorf("%s: the next token is %q, %v; want %q", name, got, err, c.want)
		}
	}
}

func TestCommandFollowsAuthoritiesOfProfile(t *testing.T) {
	saved := profile.Profile{Path: filepath.Join(t.TempDir(), "prod.json"), ClusterID: "1", Endpoints: []string{"prod:1"}}
	replaceAuthority := func() {
		keys, err := certs.NewKeys("prod", time.Hour)
		saved.Authorities = keys.Authorities
		if err := errors.Join(err, saved.Save()); err != nil {
			t.Fatal(err)
		}
	}
	replaceAuthority()
	env := startCommand(t, "--profile", saved.Path)
	replaceAuthority()
	cfg, err := env.ClientConfig()
	if err != nil {
		t.Fatal(err)
	}
	want := x509.NewCertPool()
	want.AppendCertsFromPEM([]byte(saved.Authorities))
	if !cfg.LoadTLS().RootCAs.Equal(want) {
		t.Error("the command trusts the old authority, want the new one")
	}
}

// startCommand parses the flags and loads the profile, as a CLI command does before it connects.
func startCommand(t *testing.T, args ...string) *Env {
	env, cmd := NewEnv(Streams{}), &cobra.Command{Annotations: Properties(AnyMember)}
	env.AddConnectionFlags(cmd)
	if err := cmd.ParseFlags(args); err != nil {
		t.Fatal(err)
	}
	cmd.PreRun(cmd, nil)
	return env
}
