package daemon

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/spf13/pflag"
)

func TestCauseOfAFailedStartHasNoValues(t *testing.T) {
	for line, want := range map[string]string{
		"log-levl: CANARY":         "its settings have the unknown name log-levl",
		"Canary7: a":               "it cannot use its settings",
		"election-timeout: CANARY": "it cannot use its setting election-timeout",
		"auth-token: ~/CANARY":     "it cannot use its setting auth-token",
		"tls-key: /CANARY":         "it cannot use its setting tls-key: " + syscall.EACCES.Error(),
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
