package main

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/setup"
	"github.com/concord-kv/concord/internal/setup/invitation"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/fakeissuer"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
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

	issuer := fakeissuer.Start()
	defer issuer.Close()
	s.saveSecret("jwt", issuer.Sign(nil))
	do(0, "", "issuer set ci --audience concord "+issuer.URL)
	do(0, "", "issuer rule set jobs --issuer ci --claim sub=web --role root")
	issuer.Down.Store(true)

	do(0, "", "backup create b.backup") // the next start reads the lineages from this snapshot
	n1.process.Kill()
	n1.start(n1.initArgs()).await("Started n1")
	do(0, "expired: brief", "token ls")
	do(0, "", "put k v --jwt-source file:jwt")
	s.run(0, `issuer "ci"\s+rule "jobs"`, "", "backup", "restore", "b.backup", "--data-dir", "restored")
	do(2, "needs its JWT", "can oidc:ci:web read k")
	do(6, "only root", "auth offboard dave --token-file helpdesk")
	do(2, "cannot keep", "auth offboard dave --keep wbe")
	do(0, "token:laptop +revoke +from token:dave > token:between", "auth offboard dave --dry-run")
	do(0, "Ended: token:dave, token:join-.*, token:laptop, user:bob\n", "auth offboard dave --keep web")
	for token, code := range map[string]int{"dave": 6, "laptop": 6, "web": 0, "other": 0} {
		do(code, "", "put k v --token-file "+token)
	}
	do(6, "authentication failed", "CONCORD_PASSWORD=sesame-1234 cluster members --user bob")
	do(0, "token:other +keep +this request.*token:root +keep +the current member", "auth offboard machine:n1 --token-file other --keep rule:jobs")
	do(3, "auth offboard machine:n9", "cluster remove n9")
	do(0, "users still exist.*bob.*These rules.*jobs", "cluster rotate-keys --now")
}

func TestOffboardingAfterAnAbandonedJoin(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	n1, n2 := s.machine("n1"), s.machine("n2")
	n1.start(n1.initArgs()).await("Started n1")
	do := func(code int, pattern, command string) string {
		t.Helper()
		return n1.root(code, pattern, strings.Fields(command+" --timeout 1m")...)
	}
	awaitPlan := func(pattern string) {
		t.Helper()
		s.until(pattern, "auth", "offboard", "dave", "--dry-run", "--profile", n1.home)
	}
	s.saveSecret("dave", do(0, "", "token create --role root --name dave"))
	join := n2.joinArgs(do(0, "", "cluster invite -o value --token-file dave"))
	n2.start(join).await("n2 joined")
	n2.root(0, "", "token", "create", "--role", "root", "--name", "of-member")
	awaitPlan("token:machine-n2 +keep")
	s.check(n2.process.Terminate())
	awaitPlan("token:machine-n2 +revoke.*undecided")

	s.until("revoked|not found", "token", "revoke", "joining-n2", "--profile", n1.home)
	invited, err := invitation.ParseToken(do(0, "", "cluster invite -o value --token-file dave"))
	s.check(err)
	port, err := net.Listen("tcp", "127.0.0.1:0")
	s.check(err)
	defer port.Close()
	stray := setup.Joiner{
		Name: "n2", RootToken: kv.NewSecretToken(), Listeners: []net.Listener{port},
		PeerAddrs: func(string) []string { return []string{port.Addr().String()} },
	}
	poll.Until(t, "a join under the name of the stopped member", func() bool {
		_, err := stray.Join(t.Context(), &invited)
		return err == nil
	})
	s.saveSecret("stray", stray.RootToken)
	do(0, "", "token create --role root --name of-stray --token-file stray")
	do(4, "(?s)lockout is incomplete.*token:machine-n2.*the member if it is down", "auth offboard dave")
	do(6, "", "put k v --token-file dave")

	n2.start(join).await("n2 joined")
	awaitPlan(`(?s)token:machine-n2 +keep.*token:machine-n2-\w+ +revoke.*of-member +keep.*of-stray +revoke`)
	s.until("Ended: token:machine-n2-", "auth", "offboard", "dave", "--keep", "of-stray", "--profile", n1.home)
	do(6, "", "put k v --token-file stray")
	n2.root(0, "", "put", "k", "v")
	for range 2 {
		do(0, "", "cluster rotate-keys --now")
		awaitPlan("(?s)of-member +keep.*of-stray +revoke[^;]*$")
	}
}

func TestOffboardingKeepsOlderCredentials(t *testing.T) {
	s := newSite(t)
	n1 := s.machine("n1")
	n1.start(n1.initArgs()).await("Started n1")
	do := func(code int, pattern, command string) string {
		t.Helper()
		return s.run(code, pattern, "sesame-1234\n", append(strings.Fields(command), "--profile", n1.home, "--timeout", "1m")...)
	}
	create := func(lines ...string) {
		for _, line := range lines {
			s.saveSecret(strings.Fields(line)[0], do(0, "", "token create --role root --name "+line))
		}
	}
	issuer := fakeissuer.Start()
	defer issuer.Close()
	create("stolen", "alice --token-file stolen", "replaced --token-file stolen", "web --token-file alice")
	for _, name := range []string{"kept", "changed"} {
		do(0, "", "user add "+name+" --token-file stolen")
		do(0, "", "issuer set "+name+" --audience "+name+" "+issuer.URL)
		do(0, "", "issuer rule set "+name+" --issuer "+name+" --claim sub=web --role root --token-file stolen")
	}
	do(0, "", "cluster invite --token-file stolen")
	do(0, "token:web +keep +from token:alice, which remains", "auth offboard stolen --keep alice --dry-run")

	safe := time.Now().Add(time.Millisecond)
	poll.Until(t, "the time of the theft", func() bool { return time.Since(safe) > time.Millisecond })
	do(0, "", "token revoke replaced")
	create("later --token-file alice", "thief --token-file stolen", "replaced --token-file thief")
	do(0, "", "user passwd changed --token-file stolen")
	do(0, "(?s)audience changes.*rule changed: sub=web grants root", "issuer set changed --audience other "+issuer.URL)
	offboard := "auth offboard stolen --keep-before " + safe.Format(time.RFC3339Nano)
	do(0, "Ended: rule:changed, token:join-[^,]*, token:replaced, token:stolen, token:thief, user:changed\n", offboard)
	for token, code := range map[string]int{"alice": 0, "web": 0, "later": 0, "stolen": 6, "thief": 6, "replaced": 6} {
		do(code, "", "put k v --token-file "+token)
	}

	do(0, "", "cluster history --disable")
	do(4, "cannot tell the age.*disabled", offboard)
	do(0, "", "cluster history --enable")
	do(4, "cannot tell the age.*started after", offboard)
}

func TestLoginsEndOneByOne(t *testing.T) {
	s := newSite(t)
	n1 := s.machine("n1")
	n1.start(n1.initArgs()).await("Started n1")
	do := func(code int, pattern, command string) string {
		t.Helper()
		return n1.root(code, pattern, strings.Fields(command)...)
	}
	issuer := fakeissuer.Start()
	defer issuer.Close()
	do(0, "", "issuer set ci --audience concord "+issuer.URL)
	do(0, "", "issuer rule set ann --issuer ci --claim email=ann@example.com --role root")
	s.saveSecret("jwt", issuer.Sign(fakeissuer.Claims{"email": "ann@example.com"}))
	s.saveSecret("laptop", do(0, "", "token create --name laptop --role root --jwt-source file:jwt"))
	do(0, "", "put k v --jwt-source file:jwt")

	do(0, "(?s)oidc:ci:web <ann@example.com> +ann.*oidc:ci:web", "issuer login ls ann@example.com")
	do(0, "(?s)end 2 logins", "issuer login rm ann@example.com")
	do(3, "no current login", "issuer login rm ann@example.com")
	do(0, "", "put k v --token-file laptop")
	do(0, "", "put k v --jwt-source file:jwt")
	do(4, "has no login", "logout")
	if out := s.run(3, "not found", "some-secret\n", "token", "revoke", "-", "--profile", n1.home); strings.Contains(out, "some-secret") {
		t.Errorf("the error repeats standard input: %s", out)
	}
	do(0, "rule:ann +unknown +its condition email=ann@example.com still names", "auth offboard ann@example.com --dry-run")
	do(0, `(?s)replace this rule.*logins: 1`, "issuer rule set ann --issuer ci --claim sub=web --role root")
	do(0, "(?s)delete these rules.*rule ann: sub=web grants root", "issuer rm ci")
}

func TestAgeOfTokensAdvancesInAnIdleCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := concordtest.Start(t, 1).Node(0)
		createToken(t, n, 0, kv.RootName, 0, "")
		time.Sleep(30 * time.Second)
		all, h, err := n.AccessTokens(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if age := h.Time.Sub(all[0].Created).Round(time.Second); age != 30*time.Second {
			t.Errorf("the age is %v, want 30s", age)
		}
	})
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
		s.run(0, `access +token .*"machine-n2"`, "", "cluster", "recover", filepath.Join(m.home, "data"))
		s.check(os.RemoveAll(filepath.Join(m.home, "data")))
	}
	n1.start(n1.initArgs("--restore", "b.backup")).await("Started n1")
	n2.start(join)
	s.until(`n2 +learner +0`, "cluster", "status", "--profile", n1.home)
	n2.process.Kill()
	n2.start(n2.joinArgs(n1.root(0, "", "cluster", "invite", "-o", "value")))
	s.until("OK", "put", "k", "v", "--profile", n2.home)
}

func TestTokenCountsAsExpiringNearItsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := concordtest.Start(t, 1).Node(0)
		createToken(t, n, 100*time.Second, kv.RootName, 0, "")
		for i, want := range []int64{0, 1, 0} {
			time.Sleep(47 * time.Second)
			if got := n.Capabilities().Stats.Figures().Access.ExpiringTokens; got != want {
				t.Errorf("step %d: %d tokens expire soon, want %d", i, got, want)
			}
		}
	})
}

func TestRestoreDoesNotWeakenTheSchedule(t *testing.T) { restoreOlderSchedule(t, false) }

func TestRestoreDoesNotReviveARecipient(t *testing.T) { restoreOlderSchedule(t, true) }

func restoreOlderSchedule(t *testing.T, encrypted bool) {
	need.Long(t)
	s := newSite(t)
	n1, dir := s.machine("n1"), t.TempDir()
	//lint:ignore SA1019 most users have such a key
	key, err := age.GenerateX25519Identity()
	s.check(err)
	//lint:ignore SA1019 most users have such a key
	old, err := age.GenerateX25519Identity()
	s.check(err)
	s.saveSecret("identity", key.String()+"\n"+old.String())
	n1.start(n1.initArgs()).await("Started n1")
	n1.root(0, "", "backup", "schedule", dir, map[bool]string{false: "--no-encryption", true: "--recipient=" + old.Recipient().String()}[encrypted])
	awaitFull := func(count int) {
		poll.Until(t, "a backup", func() bool {
			plain, _ := filepath.Glob(filepath.Join(dir, "*", "full", "*.zst"))
			others, _ := filepath.Glob(filepath.Join(dir, "*", "full", "*.age"))
			return len(plain)+len(others) >= count
		})
	}
	awaitFull(1)
	at := time.Now().Format(time.RFC3339Nano)
	n1.root(0, "", "put", "k", "v")
	n1.root(0, "", "backup", "schedule", "--keep-forever", "--recipient", key.Recipient().String())
	awaitFull(2)
	n1.process.Kill()
	s.check(os.RemoveAll(filepath.Join(n1.home, "data")))
	n1.start(append(n1.initArgs(), "--restore", dir, "--at", at, "--identity", "identity")).await("Started n1")
	n1.root(4, "other recipients", "backup", "schedule", "--confirm")
	n1.root(4, "other recipients", "backup", "schedule", t.TempDir())
	n1.root(0, "", "backup", "schedule", "--off")
	n1.root(4, "other recipients", "backup", "schedule", t.TempDir())
	n1.root(0, "forever|all backups", "backup", "schedule", dir, "--no-encryption")
}

func TestRecoveryFromDataThatIsOlderThanTheKeys(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	n1, n2 := s.machine("n1"), s.machine("n2")
	n1.start(n1.initArgs()).await("Started n1")
	n2.start(n2.joinArgs(n1.root(0, "", "cluster", "invite", "-o", "value"))).await("n2 joined")
	n2.process.Kill()
	n1.process.Kill()
	data := filepath.Join(n1.home, "data")
	s.check(os.CopyFS(data+".old", os.DirFS(data)))
	n1.start(n1.initArgs()).await("Started n1")
	n1.root(0, "", "cluster", "remove", "n2")
	n1.root(0, "", "cluster", "rotate-keys", "--now")
	n1.root(0, "", "token", "create", "--role", "root") // the last root token cannot be revoked
	n1.process.Kill()
	n1.start(n1.initArgs()).await("Started n1")
	n1.root(0, "", "put", "k", "v")
	if out := n1.root(0, "", "audit", "--admin"); strings.Contains(out, "(anonymous)") {
		t.Errorf("a record has no author:\n%s", out)
	}
	n1.process.Kill()
	s.check(errors.Join(os.RemoveAll(data), os.Rename(data+".old", data)))
	s.run(0, "", "", "cluster", "recover", data, "--yes")
	n1.start(n1.initArgs())
	s.until("OK", "put", "k", "v", "--profile", n1.home)
	poll.Until(t, "the stolen token ends", func() bool { return !strings.Contains(n1.root(0, "", "token", "ls"), "machine-n2") })
}

func TestMachineGetsANewTokenAfterARestore(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	n1, n2 := s.machine("n1"), s.machine("n2")
	n1.start(n1.initArgs()).await("Started n1")
	n2.start(n2.joinArgs(n1.root(0, "", "cluster", "invite", "-o", "value"))).await("n2 joined")
	n1.root(0, "", "cluster", "rotate-keys", "--now")
	n1.root(0, "", "backup", "create", "b.backup")
	n2.process.Kill()
	n1.process.Kill()
	s.check(os.RemoveAll(filepath.Join(n1.home, "data")))
	n1.start(n1.initArgs("--restore", "b.backup")).await("Started n1")
	n1.root(3, "", "token", "revoke", "machine-n2")
	s.check(os.RemoveAll(filepath.Join(n2.home, "data")))
	n2.start(n2.joinArgs(n1.root(0, "", "cluster", "invite", "-o", "value"))).await("n2 joined")
	n2.root(0, "machine-n2", "token", "ls")
}

func TestSecondRestoreWithNewKeysRevivesNoMachine(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	old, n1 := s.machine("old"), s.machine("n1")
	old.start(old.initArgs()).await("Started old")
	for _, file := range []string{"1.backup", "2.backup"} {
		old.root(0, "", "backup", "create", file)
		n1.start(n1.initArgs("--restore", file)).await("Started n1")
		n1.root(3, "", "token", "revoke", "root")
		n1.process.Kill()
		s.check(os.RemoveAll(filepath.Join(n1.home, "data")))
	}
}

func TestDeletionsSayFirstWhichAccessEnds(t *testing.T) {
	s := newSite(t)
	n1 := s.machine("n1")
	n1.start(n1.initArgs()).await("Started n1")
	for _, command := range []string{
		"role add app", "role add web", "user add ann --no-password", "user grant ann app", "user grant ann web",
		"token create --name deploy --role app",
	} {
		n1.root(0, "", strings.Fields(command)...)
	}
	n1.root(0, "^role app deleted\n[^\n]*take the role app from user:ann, token:deploy\n$", "role", "del", "app")
	n1.root(0, "^user ann deleted\n[^\n]*end the logins of the user ann, who has these roles: web\n$", "user", "del", "ann")
	n1.root(4, "remove n1, and revoke its tokens: root\n", "cluster", "remove", "n1") // the last member cannot be removed
}
