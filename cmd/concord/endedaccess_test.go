package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/test/harness/need"
)

func (s *site) saveSecret(name, text string) {
	s.check(os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600))
}

func TestRetiredKeysStayRetired(t *testing.T) {
	s := newSite(t)
	n1 := s.machine("n1")
	n1.start(n1.initArgs()).await("Started n1")
	n1.root(0, "", "cluster", "rotate-keys", "--now")
	n1.root(0, "", "backup", "create", "after.backup")
	n1.process.Kill()
	secret := s.read(n1.home, "rotated-keys", "secret")
	s.check(os.RemoveAll(filepath.Join(n1.home, "rotated-keys")))
	s.run(4, "has replaced the secret", "", n1.initArgs()...)
	s.saveSecret("n1/keys/secret", secret)
	s.run(4, "has replaced a key", "", n1.initArgs()...)
	s.check(os.RemoveAll(filepath.Join(n1.home, "data")))
	s.run(4, "has replaced the keys.*empty the directory", "", n1.initArgs("--restore", "after.backup")...)
	s.check(os.RemoveAll(filepath.Join(n1.home, "keys")))
	n1.start(n1.initArgs("--restore", "after.backup")).await("machine-n1.*former machines").await("Started n1")
	n1.root(0, "OK", "put", "k", "v")
}

func TestRevocationOutlastsTheDeletionOfItsRecord(t *testing.T) {
	s := newSite(t)
	n1 := s.machine("n1")
	n1.start(n1.initArgs()).await("Started n1")
	n1.root(0, "", "token", "create", "--name", "leaked", "--role", "root")
	n1.root(0, "", "token", "revoke", "leaked")
	record := strings.TrimSpace(n1.root(0, "revoked/", "ls", "_concord/revoked/"))
	n1.root(0, "1", "del", record)
	s.until(record, "ls", "_concord/revoked/", "--profile", n1.home)
}

func TestRestoreBringsBackNoEndedAccess(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	n1, backups := s.machine("n1"), filepath.Join(s.dir, "backups")
	s.check(os.Mkdir(backups, 0o700))
	n1.start(n1.initArgs()).await("Started n1")
	own, err := profile.Load(n1.home)
	s.check(err)
	s.saveSecret("machine", own.Token)
	for name, ttl := range map[string]string{"kept": "1h", "revoked": "1h", "expired": "5s"} {
		s.saveSecret(name, n1.root(0, "", "token", "create", "--name", name, "--role", "root", "--ttl", ttl))
	}
	n1.root(0, "", "put", "k", "good")
	n1.root(0, "", "backup", "schedule", backups)
	s.until("good", "backup", "dump", backups)
	at := time.Now().Format(time.RFC3339Nano)
	n1.root(0, "", "token", "revoke", "revoked")
	n1.root(0, "", "cluster", "rotate-keys", "--now")
	s.until("invalid|expired", "get", "k", "--profile", n1.home, "--token-file", "expired")
	n1.root(0, "", "put", "k", "damaged")
	s.until("damaged", "backup", "dump", backups)
	//lint:ignore SA1019 most users have such a key
	key, err := age.GenerateX25519Identity() // the restores cannot read the newest state
	s.check(err)
	n1.root(0, "", "backup", "schedule", "--recipient", key.Recipient().String())
	s.until("--identity", "backup", "dump", backups)
	n1.process.Kill()

	check := func(at []string, codes map[string]int) {
		t.Helper()
		s.until("^good", append([]string{"get", "k", "--token-file", "kept"}, at...)...)
		for token, code := range codes {
			s.run(code, "", "", append([]string{"get", "k", "--token-file", token}, at...)...)
		}
	}
	plain := s.machine("plain")
	s.run(0, `"revoked": revoked.*were restored.*"kept".*new root token`, "",
		"backup", "restore", backups, "--at", at, "--name", plain.name, "--data-dir", plain.home)
	check(ways["serve"](plain), map[string]int{"machine": 6, "revoked": 6, "expired": 6, "plain/root.token": 0})
	s.run(0, "revoked/", "", append([]string{"ls", "_concord/revoked/", "--token-file", "kept"}, plain.endpoint()...)...)

	s.run(0, `"root": belongs to the former machines`, "", "backup", "restore", backups, "--at", at, "--keep-access", "--data-dir", "copy")

	undone := s.machine("undone")
	undone.start(undone.initArgs("--restore", backups, "--at", at, "--keep-access")).await("Started undone")
	check([]string{"--profile", undone.home}, map[string]int{"machine": 6, "revoked": 0, "expired": 6})

	s.check(errors.Join(os.RemoveAll(filepath.Join(n1.home, "data")), os.RemoveAll(filepath.Join(n1.home, "rotated-keys"))))
	s.run(4, "has replaced the keys", "", n1.initArgs("--restore", backups, "--at", at, "--keep-access")...)
}

func TestReplacedKeysEndTheTokensOfAnOlderBackup(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	n1 := s.machine("n1")
	n1.start(n1.initArgs()).await("Started n1")
	n1.root(0, "", "backup", "create", "before.backup")
	n1.root(0, "", "cluster", "rotate-keys", "--now")
	n1.root(0, "", "backup", "create", "after.backup")
	for _, file := range []string{"after.backup", "before.backup"} {
		n1.process.Kill()
		s.check(os.RemoveAll(filepath.Join(n1.home, "data")))
		n1.start(n1.initArgs("--restore", file)).await("needs a new root token").await("Started n1")
		n1.root(3, "", "token", "revoke", "root")
	}
}

func TestRestoreKnowsTheKeysOfAnEarlierBranch(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	n1, backups := s.machine("n1"), t.TempDir()
	data, old := filepath.Join(n1.home, "data"), filepath.Join(s.dir, "old")
	n1.start(n1.initArgs()).await("Started n1")
	s.check(n1.process.Terminate())
	s.check(os.CopyFS(old, os.DirFS(data)))
	for _, value := range []string{"original", "older-copy"} {
		n1.start(n1.initArgs()).await("Started n1")
		profile := s.read(n1.home, "profile.json")
		if value == "original" {
			n1.root(0, "", "cluster", "rotate-keys", "--now")
		}
		n1.root(0, "", "put", "k", value)
		n1.root(0, "", "backup", "schedule", backups)
		s.until(value, "backup", "dump", backups)
		n1.process.Kill()
		s.check(errors.Join(os.RemoveAll(data), os.RemoveAll(filepath.Join(n1.home, "rotated-keys"))))
		if value == "original" {
			s.saveSecret("n1/profile.json", profile)
			s.check(os.Rename(old, data))
		}
	}
	s.run(0, "old copy of its data.*revocations", "", "backup", "restore", backups, "--data-dir", "copy")
	s.run(4, "has replaced the keys", "", n1.initArgs("--restore", backups)...)
}

func TestScheduleKeepsItsProtectionWhileOff(t *testing.T) {
	s := newSite(t)
	n1, backups := s.machine("n1"), t.TempDir()
	//lint:ignore SA1019 most users have such a key
	key, err := age.GenerateX25519Identity()
	s.check(err)
	n1.start(n1.initArgs()).await("Started n1")
	n1.root(0, "", "backup", "schedule", backups, "--recipient", key.Recipient().String(), "--keep-monthly", "84")
	n1.root(0, "stores no backup schedule", "backup", "schedule", "--off")
	n1.root(0, key.Recipient().String()+".*84 monthly", "backup", "schedule", backups)
	n1.root(0, "", "backup", "schedule", "--off")
	n1.root(0, "encryption +none.*84 monthly", "backup", "schedule", backups, "--no-encryption")
}

func TestRestoreReportsAnIncompleteReplacementOfTheKeys(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	n1 := s.machine("n1")
	n1.start(n1.initArgs()).await("Started n1")
	n1.root(0, "", "cluster", "rotate-keys")
	n1.root(0, "", "backup", "create", "during.backup")
	n1.process.Kill()
	s.check(os.RemoveAll(filepath.Join(n1.home, "data")))
	n1.start(n1.initArgs("--restore", "during.backup")).await("replacement of the keys was incomplete").await("Started n1")
	n1.root(0, "replacement of the keys is incomplete", "cluster", "status")
	n1.root(0, "", "cluster", "rotate-keys")
	n1.root(0, "", "cluster", "rotate-keys", "--finish")
	if status := n1.root(0, "", "cluster", "status"); strings.Contains(status, "rotate-keys") {
		t.Errorf("status after the replacement:\n%s", status)
	}
}
