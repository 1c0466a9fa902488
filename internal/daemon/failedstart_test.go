package daemon

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/storage/datadir"
)

func TestCauseOfAFailedStartHasNoValues(t *testing.T) {
	for line, want := range map[string]string{
		"log-levl: CANARY":           "its settings have the unknown name log-levl",
		"zone: a\nzone: CANARY":      "it cannot parse its settings file at line 2, setting zone: set twice",
		"backup-s3-bucket: a":        "its settings have the unknown name backup-s3-bucket",
		"dataDir: a":                 "its settings have the unknown name dataDir",
		"Canary7: a":                 "its settings have an unknown name",
		"election-timeout: CANARY":   "its setting election-timeout has an invalid value: it must be a duration, for example 500ms, 30s, 5m or 7d",
		"zone: a\nsecret: CANARY: b": "it cannot parse its settings file at line 2",
		"auth-token: ~/CANARY":       "its setting auth-token has an invalid value: only a shell replaces ~; write the complete path",
		"tls-key: /CANARY":           "it cannot use its setting tls-key: open …: " + syscall.EACCES.Error(),
	} {
		path := filepath.Join(t.TempDir(), "settings.yaml")
		if err := os.WriteFile(path, []byte(line+"\ncluster: c\nname: n3\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		s, flags := DefaultSettings(), pflag.NewFlagSet("", pflag.ContinueOnError)
		s.AddFlags(flags)
		err := s.Load(flags, path)
		if err == nil {
			err = &fs.PathError{Op: "open", Path: s.TLS.Key, Err: syscall.EACCES}
		}
		if got := s.publicCause(err); got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
		if got := s.usualDataDir(); got != filepath.Join("data", "dev", "c", "n3") {
			t.Errorf("%s: the data directory is %s", line, got)
		}
	}
}

func TestFailedStartKeepsItsCause(t *testing.T) {
	s := DefaultSettings()
	for want, err := range map[string]error{
		"mode 0644":                      fmt.Errorf("--secret-file: %w", &certs.ExposedError{Path: "CANARY", Mode: 0o644}),
		"does not match":                 errors.New("load certificate CANARY: tls: private key does not match public key"),
		"election-timeout":               errors.New("invalid election timeout CANARY"),
		"five heartbeat intervals of 1s": errors.New("invalid election timeout 1s: must be at least five heartbeat intervals of 1s"),
		"CONCORD_VERSION":                unknownSetting("CANARY", "CONCORD_VERSION", nil),
	} {
		if got := s.publicCause(err); !strings.Contains(got, want) || strings.Contains(got, "CANARY") {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestFailedStartTellsNoStrangers(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	voter, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	defer voter.Close()
	var called atomic.Bool
	go func() {
		if conn, err := voter.Accept(); err == nil {
			called.Store(true)
			conn.Close()
		}
	}()
	s := DefaultSettings()
	s.DataDir = t.TempDir()
	s.Peers.All = []string{"n2=" + voter.Addr().String()}
	s.ReportFailedStart(t.Context(), syscall.EADDRINUSE)
	if called.Load() {
		t.Fatal("a process without credentials or an earlier run has sent a report")
	}
	dir := filepath.Join(s.DataDir, datadir.DiagnosisDir)
	check(os.Mkdir(dir, 0o700))
	check(os.WriteFile(filepath.Join(dir, "events.json"), fmt.Appendf(nil, `{"peer_addrs":{"voters":[%q]}}`, voter.Addr()), 0o600))
	s.ReportFailedStart(t.Context(), syscall.EADDRINUSE)
	if !called.Load() {
		t.Error("a stopped member was not reported")
	}
}

func TestFailedStartNamesTheViolatedRule(t *testing.T) {
	s := DefaultSettings()
	s.Env = "CANARY"
	if got := s.publicCause(s.Check()); !strings.HasSuffix(got, "invalid value … for --env: must be dev or prod") {
		t.Errorf("got %q", got)
	}
}

func TestStopFindsAMissingSecret(t *testing.T) {
	s := DefaultSettings()
	s.Log.configured = func() (string, error) { return "info", nil }
	if got := s.nextStartFault(); got != "" {
		t.Errorf("valid settings: %q", got)
	}
	s.Cluster.SecretFile = filepath.Join(t.TempDir(), "CANARY")
	if got := s.nextStartFault(); !strings.Contains(got, "secret-file") || strings.Contains(got, "CANARY") {
		t.Errorf("got %q", got)
	}
}

func TestFailedStartHidesAPassphraseInPlaceOfItsFile(t *testing.T) {
	for _, phrase := range []string{"correct-horse-battery", "correct horse", "horse"} {
		s := DefaultSettings()
		s.Auth.Token = "jwt,sign-method=HS256,priv-key=" + phrase
		if got := s.publicCause(s.Check()); strings.Contains(got, "horse") || !strings.Contains(got, "auth-token") {
			t.Errorf("got %q", got)
		}
	}
}

func TestEmptySettingsFileStartsNoNewCluster(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("empty.yaml", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for args, isRefused := range map[string]bool{"": true, "--data-dir=d": false} {
		s, flags := DefaultSettings(), pflag.NewFlagSet("", pflag.ContinueOnError)
		s.AddFlags(flags)
		if err := errors.Join(flags.Parse(strings.Fields(args)), s.Load(flags, "empty.yaml"), s.Check()); err != nil {
			t.Fatal(err)
		}
		if err := s.checkStrayData(); (err != nil) != isRefused {
			t.Errorf("flags %q: got %v", args, err)
		}
	}
}

func TestStopFindsReplacedSettings(t *testing.T) {
	path := filepath.Join(t.TempDir(), "concord.yaml")
	s, flags := DefaultSettings(), pflag.NewFlagSet("", pflag.ContinueOnError)
	s.AddFlags(flags)
	if err := errors.Join(os.WriteFile(path, []byte("cluster: prod"), 0o600), s.Load(flags, path)); err != nil {
		t.Fatal(err)
	}
	for text, isOtherMember := range map[string]bool{"cluster: prod\nzone: b": false, "cluster: CANARY": true, "zone: b": true} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := s.nextStartFault(); strings.Contains(got, "cluster") != isOtherMember || strings.Contains(got, "CANARY") {
			t.Errorf("%q: got %q", text, got)
		}
	}
}
