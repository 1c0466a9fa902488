package daemon

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/text/duration"
)

// TestSettingFlags loads settings of all types from flags, environment variables and defaults.
func TestSettingFlags(t *testing.T) {
	s := struct {
		Text   string             `set:"text" usage:"u"`
		On     bool               `set:"on"`
		Number int                `set:"number"`
		Size   flagvalue.ByteSize `set:"size"`
		Wait   time.Duration      `set:"wait"`
		List   []string           `set:"list"`
		Other  int
	}{Text: "t", Number: 3, Size: 1 << 20, Wait: time.Second}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	addSettingFlags(flags, &s)
	if f := flags.Lookup("size"); f == nil || f.DefValue != "1MiB" {
		t.Errorf("flag --size is %+v, want the default 1MiB", f)
	}
	t.Setenv("CONCORD_LIST", "a,b")
	t.Setenv("CONCORD_SIZE", "2KiB")
	t.Setenv("CONCORD_WAIT", "")
	if err := flags.Parse([]string{"--on", "--number", "4"}); err != nil {
		t.Fatal(err)
	}
	if _, err := loadSettings(flags, &s, ""); err != nil {
		t.Fatal(err)
	}
	got := fmt.Sprintf("%s %t %d %d %v %q", s.Text, s.On, s.Number, s.Size, s.Wait, s.List)
	if want := `t true 4 2048 1s ["a" "b"]`; got != want {
		t.Errorf("settings %s, want %s", got, want)
	}
}

// A flag takes precedence over the environment, and the environment over the file.
func TestPrecedenceOfSettings(t *testing.T) {
	const inFile = "slow-reader-timeout: 3s\n"
	for _, c := range []struct {
		flag, env, file string
		want            time.Duration
	}{
		{"", "", "", 0},
		{"", "", inFile, 3 * time.Second},
		{"", "4s", inFile, 4 * time.Second},
		{"--slow-reader-timeout=5s", "4s", inFile, 5 * time.Second},
	} {
		t.Setenv("CONCORD_SLOW_READER_TIMEOUT", c.env)
		serve := newCommand()
		if err := serve.ParseFlags([]string{c.flag}); err != nil {
			t.Fatal(err)
		}
		if err := loadWithFile(t, serve.Flags(), c.file); err != nil {
			t.Fatal(err)
		}
		want := (*duration.Value)(&c.want).String()
		if got := serve.Flags().Lookup("slow-reader-timeout").Value.String(); got != want {
			t.Errorf("%+v: --slow-reader-timeout is %s, want %s", c, got, want)
		}
	}
}

// A member that ignored a removed name would run with the default of that setting.
func TestRemovedSettingsAreRefused(t *testing.T) {
	for name, variable := range map[string]string{
		"expect": "CONCORD_EXPECT", "slow-reader": "CONCORD_SLOW_READER", "slow-request": "CONCORD_SLOW_REQUEST",
	} {
		t.Run(name, func(t *testing.T) {
			err := loadWithFile(t, newCommand().Flags(), name+": 3\n")
			if err == nil || !strings.Contains(err.Error(), `unknown setting "`+name+`"`) {
				t.Errorf("in the file: got %v, want an unknown setting", err)
			}
			t.Setenv(variable, "3")
			err = loadWithFile(t, newCommand().Flags(), "")
			if err == nil || !strings.Contains(err.Error(), "unknown environment variable "+variable) {
				t.Errorf("in the environment: got %v, want an unknown variable", err)
			}
		})
	}
}

func loadWithFile(t *testing.T, flags *pflag.FlagSet, text string) error {
	t.Helper()
	path := filepath.Join(t.TempDir(), "config.yaml")
	if err := os.WriteFile(path, []byte("name: n1\n"+text), 0o600); err != nil {
		t.Fatal(err)
	}
	s := DefaultSettings()
	_, err := loadSettings(flags, &s, path)
	return err
}

// TestSettingsFile checks that values keep their text, and that a file is either read completely or
// rejected.
func TestSettingsFile(t *testing.T) {
	names := map[string]bool{"name": true, "join": true, "expect": true}
	for text, want := range map[string]string{
		"name: 0123": "map[name:0123]", "name: 2024-01-01": "map[name:2024-01-01]", "name: 1e3 # comment": "map[name:1e3]",
		"\uFEFFname: a\r\nexpect: 3\r\n": "map[expect:3 name:a]", "join: []": "map[join:]", "join: [a, b]\nname:": "map[join:a,b name:]",
		"": "map[]", "# nothing\n": "map[]", "name: a\n---\nname: b\n": "line 2: a second document starts here", "name: a\nname: b\n": "set twice",
		"name: {a: b}": "must be text or a list", "- a": "no settings", "names: a": "unknown setting", "name: 'a": "read settings file",
		"join: &a [*a]": "refers to a value that contains it", "name:\u00a0a\nexpect: 3\n": "line 1: the line contains the invisible character",
		"name: a\n---\n": "map[name:a]", "name: &n a\njoin: [*n, b]": "map[join:a,b name:a]", "name: caf\xe9": "not in UTF-8",
		"#" + strings.Repeat("x", 1<<20): "more than 1048576 bytes",
	} {
		path := filepath.Join(t.TempDir(), "settings.yaml")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		values, err := readSettings(path, names)
		got := fmt.Sprint(values)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("file %q: got %s, want %s", text, got, want)
		}
	}
}

// TestQuotedVariable checks that quotes, a line end and ~ do not become part of a directory name.
func TestQuotedVariable(t *testing.T) {
	for value, want := range map[string]string{
		`"data"`: "remove the quotes", "“data”": "remove the quotes", "data\r": "line ends", "~/data": "complete path",
	} {
		t.Setenv("CONCORD_DATA_DIR", value)
		s := DefaultSettings()
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		addSettingFlags(flags, &s)
		if _, err := loadSettings(flags, &s, ""); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("serve with %q: got %v, want an error with %q", value, err, want)
		}
	}
}

func TestCheckEnv(t *testing.T) {
	known := map[string]bool{"data-dir": true}
	for _, variable := range []string{
		"PATH=x", "CONCORD_DATA_DIR=x", "CONCORD_ENDPOINTS=x", "CONCORD_CONFIG=x", "CONCORD_EMPTY=",
		// Kubernetes sets these for services with the names concord and concord-client.
		"CONCORD_SERVICE_HOST=x", "CONCORD_SERVICE_PORT=x", "CONCORD_SERVICE_PORT_GRPC=x", "CONCORD_PORT=x",
		"CONCORD_PORT_2379_TCP=x", "CONCORD_PORT_2379_TCP_PROTO=x", "CONCORD_CLIENT_SERVICE_HOST=x", "CONCORD_CLIENT_PORT_2379_TCP_ADDR=x",
	} {
		if err := checkEnv([]string{variable}, known); err != nil {
			t.Errorf("checkEnv(%s): error %v, want nil", variable, err)
		}
	}
	for variable, hint := range map[string]string{
		"CONCORD_DATADIR=x": "CONCORD_DATA_DIR", "CONCORD_X=x": "--help", "CONCORD_data_dir=x": "CONCORD_DATA_DIR",
	} {
		err := checkEnv([]string{"A=b", variable}, known)
		if err == nil || clierr.ExitCode(err) != clierr.ExitUsage || !strings.Contains(clierr.HintFor(err), hint) {
			t.Errorf("%s: error %v with the hint %q, want exit code 2 and the hint %q", variable, err, clierr.HintFor(err), hint)
		}
	}
}

func newCommand() *cobra.Command {
	cmd, s := new(cobra.Command), DefaultSettings()
	s.AddFlags(cmd.Flags())
	return cmd
}
