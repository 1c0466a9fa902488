package daemon

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/setup/certs"
)

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// TestReloadServe changes the files of a member. The member must use the new log level, and report
// each invalid file.
func TestReloadServe(t *testing.T) {
	dir := t.TempDir()
	config, secret := filepath.Join(dir, "concord.yaml"), filepath.Join(dir, "secret")
	cert, key, err := certs.SelfSigned(dir, []string{"localhost"}, certs.CertificateLifetime)
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, secret, "first\n")
	writeFile(t, config, "log-level: warn\ntls-cert: "+cert+"\ntls-key: "+key+"\ncluster: c\nsecret-file: "+secret+"\n")
	flags := newCommand().Flags()
	settings := DefaultSettings()
	settings.Log.configured = configuredLogLevel(flags, config)
	settings.TLS.Cert, settings.TLS.Key, settings.Cluster.SecretFile = cert, key, secret
	if settings.Cluster.ReadSecret("prod") != nil {
		t.Fatal("cannot read the secret")
	}
	level := new(slog.LevelVar)
	for _, step := range []struct {
		file, text, want string
		level            slog.Level
	}{
		{secret, "second\n", "", slog.LevelWarn},
		{config, "log-level: debug\n", "", slog.LevelDebug},
		{config, "log-level: loud\n", `invalid value "loud"`, slog.LevelDebug},
		{config, "log-levle: info\n", `unknown setting "log-levle"`, slog.LevelDebug},
		{config, "", "", slog.LevelInfo},
		{secret, "# none\n", "contains no secret", slog.LevelInfo},
		{cert, "none", "certificate", slog.LevelInfo},
	} {
		writeFile(t, step.file, step.text)
		err := settings.reload(level)
		if (err == nil) != (step.want == "") || err != nil && !strings.Contains(err.Error(), step.want) {
			t.Errorf("%s with the text %q: reload returned the error %v, want %q", filepath.Base(step.file), step.text, err, step.want)
		}
		if level.Level() != step.level {
			t.Errorf("%s with the text %q: the log level is %v, want %v", filepath.Base(step.file), step.text, level, step.level)
		}
	}
}

// TestReloadKeepsFlag: a log level on the command line takes precedence over the settings file.
func TestReloadKeepsFlag(t *testing.T) {
	config := filepath.Join(t.TempDir(), "concord.yaml")
	writeFile(t, config, "log-level: debug\n")
	flags := newCommand().Flags()
	if err := flags.Parse([]string{"--log-level", "error"}); err != nil {
		t.Fatal(err)
	}
	if level, err := configuredLogLevel(flags, config)(); err != nil || level != "error" {
		t.Errorf("the log level is %q (error %v), want error", level, err)
	}
}
