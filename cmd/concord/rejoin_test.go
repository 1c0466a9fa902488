package main

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/test/harness/need"
)

// removedMachine returns a cluster of one member, and a machine that was removed from it while it
// was stopped.
func removedMachine(t *testing.T) (n1, n2 *siteMachine, token string) {
	s := newSite(t)
	n1, n2 = s.machine("n1"), s.machine("n2")
	n1.start(n1.initArgs()).await("Started n1")
	token = n1.root(0, "", "cluster", "invite")
	n2.start(n2.joinArgs(token)).await("n2 joined prod")
	s.check(n2.process.Terminate())
	n1.root(0, "removed", "cluster", "remove", "n2")
	return n1, n2, token
}

func TestRemovalIsReportedAfterRestart(t *testing.T) {
	need.Long(t)
	n1, n2, token := removedMachine(t)
	for range 2 { // until n1 applies the removal before it connects to peers
		n1.root(0, "OK", "put", "a", "1")
		n1.check(n1.process.Terminate())
		n1.start(n1.initArgs()).await("Started n1")
	}
	n2.start(n2.joinArgs(token)) // the removal has revoked the token with which the command reports its result
	n1.until("n2 +learner", "cluster", "members", "--profile", n1.home)
}

func TestJoinAgainAfterKeysWereReplaced(t *testing.T) {
	need.Long(t)
	n1, n2, token := removedMachine(t)
	s := n1.site
	n1.root(0, "revoked", "token", "revoke", "joining-n2") // instead of waiting for a minute
	s.check(n1.process.Terminate())
	next, err := certs.NewKeys("next authority", time.Hour)
	s.check(err)
	keys := map[string]string{"secret": concord.NewSecret() + "\n", "ca.pem": next.Authorities, "ca.key": next.Key}
	for name, text := range keys {
		s.check(atomicfile.Replace(filepath.Join(n1.home, "keys", name), []byte(text)))
	}
	n1.start(n1.initArgs()).await("serves clients")
	s.until("Updated", "login", "--refresh", "--profile", n1.home, "--tls-ca", "n1/keys/ca.pem")
	settings := s.read(n2.home, "concord.yaml") + "log-level: warn\n"
	s.check(atomicfile.Replace(filepath.Join(n2.home, "concord.yaml"), []byte(settings)))

	n2.start(n2.joinArgs(n1.root(0, "", "cluster", "invite"))).await("n2 joined prod")
	n1.root(0, "n2 +learner", "cluster", "members")
	n2.root(0, "OK", "put", "a", "1")
	for name, text := range keys {
		if strings.TrimSpace(s.read(n2.home, "keys", name)) != strings.TrimSpace(text) {
			t.Errorf("n2 has not received the current %s", name)
		}
	}
	if after := s.read(n2.home, "concord.yaml"); !strings.Contains(after, "log-level: warn") {
		t.Errorf("the setting of the operator is missing:\n%s", after)
	}

	// A script can still repeat the command with the first token.
	s.check(n2.process.Terminate())
	saved := func() string { return s.read(n2.home, "setup.json") + s.read(n2.home, "profile.json") }
	before := saved()
	n2.start(n2.joinArgs(token)).await("keeps its previous keys").await("n2 joined prod")
	if saved() != before {
		t.Error("a rejected token has changed the files")
	}
}
