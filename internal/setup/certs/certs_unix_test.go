//go:build unix

package certs

import (
	"errors"
	"log/slog"
	"os"
	"strings"
	"syscall"
	"testing"
)

// Files that could not be read are read again, even if they have not changed.
func TestReloadRetriesAfterReadError(t *testing.T) {
	ca := newOwnAuthority(t, "ca")
	cert, key := ca.issue("server", "first", "127.0.0.1")
	lines := make(chan string, 100)
	source := open(t, Files{Cert: cert, Key: key}, slog.New(slog.NewTextHandler(logLines{lines}, nil)))
	ca.issue("server", "second", "127.0.0.1")
	name := func() string { return source.reload().cert.Leaf.Subject.CommonName }
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	none := limit
	none.Cur = 0
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &none); err != nil {
		t.Fatal(err)
	}
	_, without := os.ReadFile(cert)
	before := []string{name(), name()}
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	if !errors.Is(without, syscall.EMFILE) || before[0] != "first" || before[1] != "first" {
		t.Errorf("without file descriptors: ReadFile = %v, certificates in use %v", without, before)
	}
	if got := name(); got != "second" {
		t.Errorf("got certificate %s, want second", got)
	}
	close(lines)
	var all []string
	for line := range lines {
		all = append(all, line)
	}
	if len(all) != 2 || !strings.Contains(all[0], "too many open files") || !strings.Contains(all[1], "certificates reloaded") {
		t.Errorf("got log output %q", all)
	}
}
