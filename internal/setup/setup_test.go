package setup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/kv"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var changes = Settings{}.Set("cluster", "prod").Set("tls-cert").Set("join", "10.0.0.1:2380", "[::1]:2380").Set("name", "null")

func TestEditSettings(t *testing.T) {
	const added = "join: [10.0.0.1:2380, \"[::1]:2380\"]\n"
	for text, want := range map[string]string{
		"# a\r\ncluster: old\r\n\r\n# b\r\nlog-level: info # c\r\ntls-cert: x\r\nname: n": "# a\ncluster: prod\n\n# b\nlog-level: info # c\nname: \"null\"\n\n" + added,
		"---\n\"join\":\n- a\n- b\n# kept\nenv: prod\n":                                   "---\n" + added + "# kept\nenv: prod\n\ncluster: prod\nname: \"null\"\n",
		"{\"cluster\": \"old\"}\n":                                                        "",
		"cluster: &c old\nname: *c\n":                                                     "",
		"env: prod\n...\n":                                                                "",
		"  env: prod\n":                                                                   "",
	} {
		if got, err := editSettings(text, changes); got != want || (err != nil) != (want == "") {
			t.Errorf("editSettings(%q) = %q, %v; want %q", text, got, err, want)
		}
	}
}

func TestEditPackagedSettings(t *testing.T) {
	packaged, err := os.ReadFile("../../deploy/packages/concord.yaml")
	check(t, err)
	once, err := editSettings(string(packaged), changes)
	check(t, err)
	twice, err := editSettings(once, changes)
	check(t, err)
	var values map[string]any
	check(t, yaml.Unmarshal([]byte(once), &values))
	if twice != once || values["cluster"] != "prod" || values["tls-cert"] != nil || values["env"] != "prod" {
		t.Errorf("first result:\n%s\nsecond result:\n%s", once, twice)
	}
}

// TestFinishAfterInterruption stops the command before each of its files.
func TestFinishAfterInterruption(t *testing.T) {
	authority, err := certs.NewKeys("authority", time.Hour)
	check(t, err)
	pending := Pending{
		Keys: Keys{"secret", authority.Authorities, authority.Key}, Settings: changes, Member: "n2", DataDir: "data",
		Token: kv.NewSecretToken(), Endpoints: []string{"127.0.0.1:1"},
	}
	files := []string{"keys", "keys/secret", "keys/ca.pem", "keys/ca.key", "concord.yaml", "data", "profile.json"}
	for written := range len(files) + 1 {
		l := Layout{Dir: t.TempDir()}
		check(t, l.Finish(&State{Cluster: "prod", ClusterID: "1", Pending: &pending}))
		for _, file := range files[written:] {
			check(t, os.RemoveAll(filepath.Join(l.Dir, file)))
		}
		check(t, l.SaveState(&State{Cluster: "prod", ClusterID: "1", Pending: &pending}))
		state, err := l.LoadState()
		check(t, err)
		check(t, l.Finish(state))

		keys, err := l.ReadKeys()
		check(t, err)
		own, err := profile.Load(l.Dir)
		check(t, err)
		settings, err := os.ReadFile(l.SettingsFile())
		check(t, err)
		state, err = l.LoadState()
		check(t, err)
		if keys != pending.Keys || own.Token != pending.Token || state.Pending != nil || strings.Count(string(settings), "cluster: prod") != 1 {
			t.Errorf("after %d files: keys %+v, profile %+v, state %+v, settings %s", written, keys, own, state, settings)
		}
	}
}
