package main

import (
	"bufio"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/test/harness/fakeissuer"
	"github.com/concord-kv/concord/test/harness/need"
)

// withBrowser runs a login that must succeed, and visits the address that it prints.
func (s *site) withBrowser(args ...string) {
	s.Helper()
	cmd := s.command(s.Context(), append([]string{"BROWSER=none", "login", "--sso-port", "0"}, args...)...)
	stderr, err := cmd.StderrPipe()
	s.check(err)
	s.check(cmd.Start())
	var printed []string
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		line := strings.TrimSpace(lines.Text())
		printed = append(printed, line)
		if strings.HasPrefix(line, "http://127.0.0.1:") {
			response, err := http.Get(line)
			s.check(err)
			s.check(response.Body.Close())
		}
	}
	if err := cmd.Wait(); err != nil {
		s.Fatalf("login %q: %v:\n%s", args, err, strings.Join(printed, "\n"))
	}
}

func TestRestoreWithNewestAccess(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	n1, backups, issuer := s.machine("n1"), t.TempDir(), fakeissuer.Start()
	defer issuer.Close()
	n1.start(n1.initArgs()).await("Started n1")
	s.saveSecret("january", n1.root(0, "", "token", "create", "--name", "january", "--role", "root"))
	n1.root(0, "", "issuer", "set", "company", issuer.URL, "--browser", "--audience", "concord")
	n1.root(0, "", "issuer", "rule", "set", "dev", "--issuer", "company", "--claim", "groups=developers", "--role", "root")
	s.withBrowser("--sso", "--endpoints", n1.clients, "--tls-ca", filepath.Join(n1.home, "keys", "ca.pem"))
	n1.root(0, "", "put", "k", "good")
	n1.root(0, "", "backup", "schedule", backups)
	s.until("good", "backup", "dump", backups)
	at := time.Now().Format(time.RFC3339Nano)
	s.saveSecret("february", n1.root(0, "", "token", "create", "--name", "february", "--role", "root", "--ttl", "1h"))
	n1.root(0, "", "token", "revoke", "january")
	n1.root(0, "", "put", "k", "damaged")
	s.until("damaged", "backup", "dump", backups)
	n1.process.Kill()

	restore := []string{"backup", "restore", backups, "--at", at, "--data-dir", "copy"}
	s.run(2, "cannot be combined", "", append(restore, "--newest-access", "--keep-access")...)
	s.run(2, "needs the destination", "", "backup", "restore", "-", "--newest-access", "--data-dir", "copy")
	s.run(0, `"january": revoked.*--newest-access keeps it:\s+token "february": missing\n\S`, "", restore...)

	n2 := s.machine("n2")
	s.check(os.Mkdir(n2.home, 0o700))
	s.check(os.Rename(filepath.Join(n1.home, "keys"), filepath.Join(n2.home, "keys")))
	n2.start(n2.initArgs("--restore", backups, "--at", at, "--newest-access")).await("Started n2")
	n2.root(0, "^good", "get", "k", "--token-file", "february")
	n2.root(6, "", "get", "k", "--token-file", "january")
	s.run(6, "add --sso", "", "BROWSER=none", "login", "--refresh", "--yes", "--sso-port", "0", "--endpoints", n2.clients)
	s.withBrowser("--refresh", "--sso", "--yes", "--endpoints", n2.clients)
	s.run(0, "^good", "", "get", "k")
}

func TestSecondRestoreKeepsTheRevocationsOfTheFirst(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	n1, n2, backups := s.machine("n1"), s.machine("n2"), t.TempDir()
	n1.start(n1.initArgs()).await("Started n1")
	for _, name := range []string{"leaver", "kept"} {
		n1.root(0, "", "token", "create", "--name", name, "--role", "root")
	}
	n1.root(0, "", "put", "k", "first")
	n1.root(0, "", "backup", "schedule", backups)
	s.until("first", "backup", "dump", backups)
	n1.process.Kill()

	n2.start(n2.initArgs("--restore", backups)).await("Started n2")
	n2.root(0, "", "token", "revoke", "leaver")
	n2.root(0, "", "put", "k", "second")
	n2.root(0, "", "backup", "schedule", "--confirm")
	s.until(`"second"`, "backup", "dump", backups, "--cluster-id", s.clusterID(n2))
	n2.process.Kill()

	restore := []string{"backup", "restore", backups, "--cluster-id", s.clusterID(n1), "--data-dir"}
	s.run(0, s.clusterID(n2)+` continues this one.*"leaver": revoked.*were restored[^\n]*\s+token "kept"\n`, "", append(restore, "second")...)
	s.run(0, `were restored.*token "leaver"`, "", append(restore, "undone", "--keep-access")...)
}

func (s *site) clusterID(m *siteMachine) string {
	p, err := profile.Load(m.home)
	s.check(err)
	return p.ClusterID
}

func TestRepeatedRestoreKeepsAccessThatNeverEnded(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	n1, n2, n3, backups := s.machine("n1"), s.machine("n2"), s.machine("n3"), t.TempDir()
	create := func(m *siteMachine, name, role string) {
		s.saveSecret(name, m.root(0, "", "token", "create", "--name", name, "--role", role))
	}
	n1.start(n1.initArgs()).await("Started n1")
	create(n1, "kept", "root")
	n1.root(0, "", "role", "add", "other")
	create(n1, "leaver", "other") // unlike that of a root token, its revocation leaves no key
	n1.root(0, "", "put", "k", "good")
	n1.root(0, "", "backup", "schedule", backups)
	s.until("good", "backup", "dump", backups)
	at, file := time.Now().Format(time.RFC3339Nano), filepath.Join(t.TempDir(), "first.backup")
	n1.root(0, "", "backup", "create", file)
	n1.root(0, "", "role", "add", "app")
	n1.root(0, "", "role", "grant", "app", "read", "k")
	create(n1, "newer", "app")
	n1.root(0, "", "cluster", "secret-keys", "--prefix", "vault/")
	n1.root(0, "", "put", "k", "damaged")
	s.until("damaged", "backup", "dump", backups)
	n1.process.Kill()

	n2.start(n2.initArgs("--restore", file)).await("Started n2")
	n2.root(0, "", "token", "revoke", "leaver") // before the first backup of this cluster
	create(n2, "newest", "root")
	n2.root(0, "", "put", "k", "second")
	n2.root(0, "", "backup", "schedule", "--confirm")
	s.until(`"second"`, "backup", "dump", backups, "--cluster-id", s.clusterID(n2))
	n2.process.Kill()

	n3.start(n3.initArgs("--restore", backups, "--cluster-id", s.clusterID(n1), "--at", at, "--newest-access")).await("Started n3")
	for _, token := range []string{"kept", "newer", "newest"} {
		n3.root(0, "^good", "get", "k", "--token-file", token)
	}
	if tokens := n3.root(0, "", "token", "ls"); strings.Contains(tokens, "leaver") {
		t.Errorf("the revoked token has returned:\n%s", tokens)
	}
	n3.root(0, "vault/", "cluster", "secret-keys")
	restore := []string{"backup", "restore", backups, "--cluster-id", s.clusterID(n1), "--data-dir"}
	s.run(0, `no longer works.*"newer": missing`, "", append(restore, "earlier", "--at", at)...)
	s.run(0, `"newer": revoked .a later cluster has ended this access, or was restored without it`, "", append(restore, "later")...)
}
