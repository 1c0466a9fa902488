package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

func TestOffboarding(t *testing.T) {
	s := newSite(t)
	n1 := s.machine("n1")
	n1.start(n1.initArgs()).await("Started n1")
	do := func(code int, pattern, command string) string {
		t.Helper()
		return s.run(code, pattern, "sesame-1234\n", append(strings.Fields(command), "--profile", n1.home, "--timeout", "1m")...)
	}
	for _, line := range []string{"dave", "other", "between --token-file dave", "laptop --token-file between", "web --token-file dave"} {
		s.saveSecret(strings.Fields(line)[0], do(0, "", "token create --role root --name "+line))
	}
	s.saveSecret("helpdesk", do(0, "", "token create --role concord:auth"))
	do(0, "", "user add bob --token-file laptop")
	do(0, "", "cluster invite --token-file laptop")
	do(0, "", "token create --name brief --role root --ttl 1s")
	do(0, "remain valid: .*token:laptop, user:bob", "token revoke between")
	s.until("expired: brief", "token", "ls", "--profile", n1.home)

	do(0, "", "backup create b.backup") // the next start reads the lineages from this snapshot
	n1.process.Kill()
	n1.start(n1.initArgs()).await("Started n1")
	do(0, "expired: brief", "token ls")
	do(6, "only root", "auth offboard dave --token-file helpdesk")
	do(2, "cannot keep", "auth offboard dave --keep wbe")
	do(0, "token:laptop +revoke +from token:dave > token:between", "auth offboard dave --dry-run")
	do(0, "Ended: token:dave, token:join-.*, token:laptop, user:bob\n", "auth offboard dave --keep web")
	for token, code := range map[string]int{"dave": 6, "laptop": 6, "web": 0, "other": 0} {
		do(code, "", "put k v --token-file "+token)
	}
	do(6, "authentication failed", "CONCORD_PASSWORD=sesame-1234 cluster members --user bob")
	do(0, "token:other +keep +this request.*token:root +keep +the current member", "auth offboard machine:n1 --token-file other")
	do(3, "auth offboard machine:n9", "cluster remove n9")
	do(0, "users still exist.*bob", "cluster rotate-keys --now")
}

func TestLoginExpiresDuringDowntime(t *testing.T) {
	need.Long(t)
	dir, id := t.TempDir(), kv.TokenID{1}
	for _, restarted := range []bool{false, true} {
		n, err := concord.Open(t.Context(), dir)
		if err != nil {
			t.Fatal(err)
		}
		if !restarted {
			populate(t, n)
			_, err = n.AddToken(t.Context(), kv.LoginToken{ID: id, TTL: 3 * time.Second, Caller: kv.Caller{User: "insider", AuthRevision: n.Auth().Revision}})
		}
		_, invalid := n.TokenCaller(t.Context(), id)
		if err := errors.Join(err, n.Close()); err != nil || errors.Is(invalid, kv.ErrInvalidAuthToken) != restarted {
			t.Fatalf("restarted: %v; token: %v; error: %v", restarted, invalid, err)
		}
		if !restarted {
			time.Sleep(3 * time.Second) // the downtime
		}
	}
}

func TestJoinOnAMemberOfARestoredCluster(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	n1, n2 := s.machine("n1"), s.machine("n2")
	n1.start(n1.initArgs()).await("Started n1")
	join := n2.joinArgs(n1.root(0, "", "cluster", "invite", "-o", "value"))
	n2.start(join).await("n2 joined")
	n1.root(0, "", "backup", "create", "b.backup")
	for _, m := range []*siteMachine{n1, n2} {
		m.process.Kill()
		s.check(os.RemoveAll(filepath.Join(m.home, "data")))
	}
	n1.start(n1.initArgs("--restore", "b.backup")).await("Started n1")
	n2.start(join)
	s.until(`n2 +learner +0`, "cluster", "status", "--profile", n1.home)
	n2.process.Kill()
	n2.start(n2.joinArgs(n1.root(0, "", "cluster", "invite", "-o", "value")))
	s.until("OK", "put", "k", "v", "--profile", n2.home)
}
