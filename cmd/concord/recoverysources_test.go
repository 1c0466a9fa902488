package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/test/harness/need"
)

func TestRecoveryNamesNewerBackups(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	n1, backups := s.machine("n1"), t.TempDir()
	data, old := filepath.Join(n1.home, "data"), filepath.Join(s.dir, "old")
	n1.start(n1.initArgs()).await("Started n1")
	n1.root(0, "", "put", "k", "early")
	n1.root(0, "", "backup", "schedule", backups)
	s.until("early", "backup", "dump", backups)
	s.check(n1.process.Terminate())
	s.run(0, `last write term [1-9]\d*, index \d+, at 2.*has nothing that this member lacks`, "", "cluster", "recover", data)
	s.run(0, `"term": [1-9]`, "", "backup", "verify", backups, "-o", "json")
	s.check(os.CopyFS(old, os.DirFS(data)))

	n1.start(n1.initArgs()).await("Started n1")
	n1.root(0, "", "put", "k", "missing")
	s.until("missing", "backup", "dump", backups)
	n1.process.Kill()
	s.check(errors.Join(os.RemoveAll(data), os.Rename(old, data)))
	s.run(0, "is NEWER than this member.*guides/repair", "", "cluster", "recover", data)
	s.run(0, `"newer": true.*"last_write"`, "", "cluster", "recover", data, "--yes", "-o", "json")
	s.run(0, "cannot compare .* another history", "", "cluster", "recover", data)
	s.check(os.Rename(backups, backups+".away"))
	if got := s.run(0, "cannot compare", "", "cluster", "recover", data); strings.Contains(got, "another history") {
		t.Errorf("the preview judges backups that it has not read: %s", got)
	}
	s.check(os.Rename(backups+".away", backups))

	branch := backup.ClusterOf(data).String() + ".0"
	n1.start(n1.initArgs()).await("Started n1")
	for range 20 { // the log becomes longer than that of the backups
		n1.root(0, "", "put", "later", "1")
	}
	n1.process.Kill()
	s.run(0, "cannot compare .* another history", "", "cluster", "recover", data)
	n1.start(n1.initArgs()).await("Started n1")
	n1.root(0, "warning: the backups "+branch+" have changes", "backup", "schedule", "--confirm")
	s.until("early", "backup", "dump", backups)
	s.until("--cluster-id "+branch, "doctor", "--profile", n1.home)
	s.run(0, "missing", "", "backup", "dump", backups, "--cluster-id", branch)
	n1.process.Kill()

	s.check(os.RemoveAll(backups))
	s.run(0, "backups +cannot compare", "", "cluster", "recover", data)

	// The log of a deposed leader is longer than the backups, but ends in an earlier term.
	found, err := backup.Inspect(data)
	s.check(err)
	later := series.Object{Cluster: found.Status.Cluster, Full: true, Last: found.Last - 1, Term: found.Term + 1, To: found.LastWrite}
	file := filepath.Join(backups, later.Name())
	s.check(os.MkdirAll(filepath.Dir(file), 0o700))
	s.check(errors.Join(os.WriteFile(file, nil, 0o600), os.WriteFile(file+series.ChecksumSuffix, nil, 0o600)))
	s.run(0, "is NEWER", "", "cluster", "recover", data)
}

func TestRestoreDuringReplacementKeepsAuthority(t *testing.T) {
	s := newSite(t)
	n1, n2 := s.machine("n1"), s.machine("n2")
	n1.start(n1.initArgs()).await("Started n1")
	n1.root(0, "transition period", "cluster", "rotate-keys")
	n1.root(0, "", "backup", "create", "during.backup")
	n1.process.Kill()
	secret, authority := s.read(n1.home, "keys", "secret"), s.read(n1.home, "keys", "ca.pem")
	s.check(errors.Join(os.MkdirAll(n2.home, 0o700), os.Rename(filepath.Join(n1.home, "keys"), filepath.Join(n2.home, "keys"))))
	n2.start(n2.initArgs("--restore", "during.backup")).await("saved authority and a new secret").await("Started n2")
	if s.read(n2.home, "keys", "secret") == secret {
		t.Error("the restored cluster uses the retired secret")
	}
	if got := s.read(n2.home, "keys", "ca.pem"); got != authority {
		t.Errorf("got the authority %s, want %s", got, authority)
	}
	n2.root(0, "transition period", "cluster", "rotate-keys")
	n2.root(0, "keys are replaced", "cluster", "rotate-keys", "--finish")
}

func TestRestoreNamesMachinesThatMustJoinAgain(t *testing.T) {
	s := newSite(t)
	n1 := s.machine("n1")
	n1.start(n1.initArgs()).await("Started n1")
	n1.root(0, "", "backup", "create", "one.backup")
	n1.process.Kill()
	s.check(os.RemoveAll(filepath.Join(n1.home, "data")))
	n1.start(n1.initArgs("--restore", "one.backup")).await("has the members n1. A machine that joined after").await("Started n1")
}
