package client_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

func TestLoadProfileInChildProcess(t *testing.T) {
	dir := t.TempDir()
	saved := profile.Profile{Path: filepath.Join(dir, "prod.json"), ClusterID: "1", Endpoints: []string{"prod:1"}, Token: "root"}
	file := filepath.Join(dir, "token")
	if err := os.WriteFile(file, []byte("reader\r\n"), 0o600); err != nil || saved.Save() != nil {
		t.Fatal("cannot write the files", err)
	}
	t.Setenv(envvar.Profile, saved.Path)
	for want, caller := range map[string]profile.Caller{
		"/root":   {Profile: filepath.Join(dir, "other.json"), Login: &profile.Login{User: "ann"}},
		"/reader": {Profile: saved.Path, Login: &profile.Login{TokenFile: file}},
		"ann/":    {Profile: saved.Path, Login: &profile.Login{User: "ann"}},
		"/":       {Profile: saved.Path, Login: &profile.Login{}},
		"error":   {Profile: saved.Path, Login: &profile.Login{Withheld: true}},
	} {
		name, value, _ := strings.Cut(caller.Variable(), "=")
		t.Setenv(name, value)
		cfg, err := client.LoadProfile("")
		if got := cfg.User + "/" + cfg.Token; err == nil && got != want || err != nil && want != "error" {
			t.Errorf("with %s: got %s, %v; want %s", value, got, err, want)
		}
	}
}

func TestProfileChangesBeforeNew(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		store := kvtest.NewModel(kv.Limits{})
		old, stopOld := serve(t, store, server.Config{})
		other, stopOther := serve(t, store, server.Config{})
		moved, _ := serve(t, store, server.Config{})
		stopOld()
		stopOther()
		saved := profile.Profile{Path: filepath.Join(t.TempDir(), "prod.json"), ClusterID: "1", Endpoints: []string{old}}
		if err := saved.Save(); err != nil {
			t.Fatal(err)
		}
		cfg, err := client.LoadProfile(saved.Path)
		if err != nil {
			t.Fatal(err)
		}
		saved.Endpoints = []string{moved}
		if err := saved.Save(); err != nil {
			t.Fatal(err)
		}
		if _, err := open(t, cfg).Put(t.Context(), "a", "1"); err != nil {
			t.Errorf("with the endpoints of the profile: got %v, want a put at the new address", err)
		}
		cfg.Endpoints[0] = other
		if _, err := open(t, cfg).Put(t.Context(), "a", "2"); kv.CodeOf(err) != kv.Unavailable {
			t.Errorf("with another endpoint: got %v, want that it is unavailable", err)
		}
	})
}
