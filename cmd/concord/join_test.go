package main

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/setup/invitation"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/test/harness/loopback"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

// TestJoinedCluster follows a cluster from its first member to the loss of all disks.
func TestJoinedCluster(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	n1, n2, n3, n4 := s.machine("n1"), s.machine("n2"), s.machine("n3"), s.machine("n4")
	n1.start(n1.initArgs()).await("has 1 of 3 voters").await("Web console: https://" + n1.clients).await("cluster invite --machines 2")
	token := n1.root(0, "on 2 machines within 1h", "cluster", "invite", "--machines", "2")
	n2.start(n2.joinArgs(token)).await(`n2 joined prod\. It gets a vote when a third member joins`)

	twin := s.machine("twin")
	twin.name = "n2"
	twin.failToJoin(4, "already has the name n2.*--name", token)

	// The token has one use left, so every repetition must continue without it.
	for _, file := range []string{"setup.json", "keys/secret", "concord.yaml", "profile.json", "data/member.json"} {
		n3.start(n3.joinArgs(token))
		poll.Until(t, file, func() bool {
			_, err := os.Stat(filepath.Join(n3.home, file))
			return err == nil
		})
		n3.process.Kill()
	}
	n3.start(n3.joinArgs(token)).await("n3 joined prod: 3 of 3 voters, survives 1 failure")
	n4.failToJoin(6, "used up.*cluster invite", token)

	code := n3.root(0, "concord login", "token", "create", "--name", "alice", "--role", "root", "--login")
	s.run(0, `^Saved profile prod: logged in as alice\.\n$`, "\ufeff"+code+"\r\n", "login")
	s.run(0, `"endpoint_order": ?"random"`, "", "profile", "show", "-o", "json")
	s.run(0, `"endpoint_order": ?"prefer-first"`, "", "profile", "show", "-o", "json", "--profile", n3.home)
	s.run(0, "", "", "put", "greeting", "hello")
	s.run(0, "alice", "", "history", "greeting")

	n1.process.Kill()
	s.until("2 of 3 voters", "cluster", "status")
	s.run(0, "connect-to = .*("+n2.clients+"|"+n3.clients+")", "", "profile", "export", "curl")
	s.run(2, "missing argument MEMBER", "", "cluster", "leave")
	s.run(3, "0 members have the name or ID n9", "", "cluster", "leave", "n9")
	second := n2.root(0, "", "cluster", "invite", "--machines", "2", "--timeout", "1m")
	n4.start(n4.joinArgs(second)).await("n4 joined prod as a learner")
	n4.root(0, "hello", "get", "greeting")
	s.run(0, "", "", "backup", "create", "monday.backup")

	late := n2.root(0, "", "token", "create", "--name", "late", "--role", "root", "--login")
	s.run(0, "", late, "login", "--profile", "./late.json")

	n3.process.Kill()
	s.until("no majority", "cluster", "status")
	n2.root(5, "'concord cluster status' shows", "token", "ls", "--timeout", "2s")
	s.machine("n5").failToJoin(5, "token was not used.*majority.*Follow the advice", second)

	n2.process.Kill()
	n4.process.Kill()
	for m, args := range map[*siteMachine][]string{n1: n1.initArgs(), n2: n2.joinArgs(token), n3: n3.joinArgs(token)} {
		s.check(os.RemoveAll(filepath.Join(m.home, "data")))
		m.start(args).await("never forms a new one")
	}
	time.Sleep(2 * time.Second) // three members form a cluster within one second after they have found each other
	for _, m := range []*siteMachine{n1, n2, n3} {
		m.root(5, "never forms a cluster.*setting 'join'", "cluster", "status", "--endpoints", m.clients)
	}
	n1.root(5, "The member runs, but is not ready", "login", "--refresh")

	checkRestore(t, s, n1, second)
	checkRestoredCopy(s)
	checkNoSecrets(t, s, n2, code, token, second)
}

// checkRestore restores n1 with its old keys, so that the waiting members join the restored
// cluster.
func checkRestore(t *testing.T, s *site, n1 *siteMachine, oldToken string) {
	n1.process.Kill()
	n1.start(n1.initArgs("--restore", "monday.backup")).await("Started n1")
	s.until("3 of 3 voters", "cluster", "status", "--profile", n1.home)
	s.run(5, "profile prod: .*belongs to another cluster.*login --refresh", "", "put", "greeting", "lost")
	s.run(5, "belongs to another cluster", "", "token", "create", "--name", "lost", "--role", "root")
	s.run(4, "was restored.*--yes", "", "login", "--refresh")
	s.run(0, "Updated profile prod", "", "login", "--refresh", "--yes")
	s.run(0, "^hello", "", "get", "greeting")
	s.run(5, "belongs to another cluster.*login --refresh", "", "token", "ls", "--profile", "./late.json")
	s.run(6, "another ID, and does not have the token.*profile rm", "", "login", "--refresh", "--profile", "./late.json")
	s.run(0, "machine-n1", "", "token", "ls")
	if tokens := s.run(0, "join-", "", "token", "ls"); strings.Contains(tokens, "lost") {
		t.Errorf("the restored cluster has received a request of the old profile:\n%s", tokens)
	}
	s.machine("n5").failToJoin(4, "another cluster ID.*cluster invite", oldToken)
	n1.process.Kill()
	s.check(os.RemoveAll(filepath.Join(n1.home, "data")))
	s.run(4, "already restored.*without --restore", "", n1.initArgs("--restore", "monday.backup")...)
}

// checkRestoredCopy checks that a copy has new keys, so that a profile of the original rejects it.
func checkRestoredCopy(s *site) {
	trial := s.machine("trial")
	s.run(1, "", "", trial.initArgs("--restore", "members.log")...)
	trial.start(trial.initArgs("--restore", "monday.backup")).await("Started trial")
	trial.root(0, "hello", "get", "greeting")
	s.run(5, "unknown authority", "", "put", "a", "b", "--profile", "prod", "--endpoints", trial.clients)
}

func checkNoSecrets(t *testing.T, s *site, n2 *siteMachine, code, token, second string) {
	own, err := profile.Load(n2.home)
	s.check(err)
	login, err := invitation.ParseLogin(code)
	s.check(err)
	key := strings.Split(s.read(n2.home, "keys", "ca.key"), "\n")[1]
	for _, file := range []string{"members.log", "monday.backup", "n2/setup.json", "n2/concord.yaml"} {
		for _, secret := range []string{token[20:], second[20:], own.Token, login.Token, key, strings.TrimSpace(s.read(n2.home, "keys", "secret"))} {
			if strings.Contains(s.read(s.dir, file), secret) {
				t.Errorf("%s contains the secret %s", file, secret)
			}
		}
	}
}

func TestSetupKeepsOtherClusters(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	a, b, c := s.machine("a"), s.machine("b"), s.machine("c")
	s.check(os.MkdirAll(a.home, 0o700))
	s.check(os.WriteFile(filepath.Join(a.home, "concord.yaml"), []byte("# mine\r\nelection-timeout: 1500ms\r\nbootstrap-expect: 3\r\n"), 0o600))
	a.start(a.initArgs()).await("Started a")
	b.start(b.initArgs()).await("Started b")
	token := a.root(0, "", "cluster", "invite")
	s.check(b.process.Terminate())

	before := b.files()
	s.run(4, "belongs to another cluster.*nothing was changed", "", b.joinArgs(token)...)
	s.run(2, "another value of --cluster", "", "init", "--start", b.home, "--cluster", "other")
	s.run(4, "contains the data of a member; nothing was changed", "", b.initArgs("--restore", "file")...)
	s.check(os.Rename(filepath.Join(b.home, "setup.json"), filepath.Join(s.dir, "setup.json")))
	s.run(4, "contains the keys of a cluster", "", b.initArgs()...)
	s.run(4, "contains the keys of a cluster", "", b.joinArgs(token)...)
	s.run(4, "contains the data of a member", "", append(c.joinArgs(token), "--data-dir", filepath.Join(b.home, "data"))...)
	s.check(os.Rename(filepath.Join(s.dir, "setup.json"), filepath.Join(b.home, "setup.json")))
	if after := b.files(); after != before {
		t.Errorf("the files have changed from\n%s\nto\n%s", before, after)
	}

	s.run(0, "Start the member as before.*concord init --start", "", "cluster", "recover", "b/data")

	c.peers, b.peers = a.peers, c.peers
	c.failToJoin(4, "--peer-addr.*in use.*another 'concord init' or 'concord join'.*stop the process", token)
	c.peers = b.peers
	s.run(2, `concord: --host: .*a b`, "", append(c.joinArgs(token), "--host", "a b")...)
	c.start(c.joinArgs(token)).await("c joined")
	checkFailedRepetitions(c, token)
	c.clients, c.peers = loopback.For(t), loopback.For(t)
	c.start(append([]string{"CONCORD_CLIENT_ADDR=" + a.clients}, c.joinArgs(token)...)).await("c joined") // the flag takes precedence
	s.until(c.peers, "cluster", "members", "--profile", c.home)
	a.root(0, "has left", "cluster", "leave", "c")
	c.process.Kill()
	s.run(4, "has joined the cluster prod", "", c.initArgs()...)
	if first, second := s.read(a.home, "concord.yaml"), s.read(c.home, "concord.yaml"); !strings.Contains(first, "# mine\nelection-timeout: 1500ms\n") ||
		!strings.Contains(second, "election-timeout: 1.5s") {
		t.Errorf("the settings of the operator are missing:\n%s\n%s", first, second)
	}
}

// checkFailedRepetitions checks that a repeated join that fails changes no file. It stops the
// member.
func checkFailedRepetitions(m *siteMachine, token string) {
	before, free := m.files(), loopback.For(m.T)
	fails := func(code int, pattern string, flags ...string) {
		m.Helper()
		m.run(code, pattern, "", append([]string{"join", "--dir", m.home, token}, flags...)...)
		if after := m.files(); after != before {
			m.Fatalf("%s has changed the files from\n%s\nto\n%s", flags, before, after)
		}
	}
	fails(4, "already runs; nothing was changed.*stop it")
	fails(4, "already runs", "--client-addr", free, "--host", "new.example.com")
	fails(4, "already runs", "--data-dir", m.name+"/data")
	m.check(m.process.Terminate())
	fails(2, "another value of --data-dir", "--data-dir", "data")
	fails(4, "new addresses were not saved.*in use", "--client-addr", free, "--peer-addr", free)
}

func TestProfileSelection(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	n1, dev := s.machine("n1"), s.machine("dev")
	n1.start(n1.initArgs()).await("Started n1")
	code := n1.root(0, "", "token", "create", "--name", "web", "--prefix", "app/", "--allow", "readwrite", "--login")
	s.run(2, "accepts no arguments", "", "login", code)
	s.run(2, "incomplete", code[:len(code)-1], "login")
	s.run(0, "logged in as web", code, "login")
	s.run(0, "", "", "put", "app/a", "1")
	s.run(6, "profile prod: .*permission.*add --profile prod and --token-file", "", "put", "other", "1")
	s.run(6, "", "", "cluster", "invite")
	n1.root(0, "profile .*n1: .*all keys", "token", "create", "--all", "--allow", "read")

	dev.start([]string{"dev", "--nodes", "1", "--port", "0"}).await(`Warning: commands without --endpoints use a profile \(prod\)`)
	addr, err := dev.process.WaitFor(clientAddrPattern)
	s.check(err)
	s.run(3, "", "", "get", "app/a", "--endpoints", addr)
	s.run(3, "", "", "CONCORD_ENDPOINTS="+addr, "get", "app/a")
	s.run(0, "^1", "", "CONCORD_ENDPOINTS="+addr, "CONCORD_TOKEN=stale", "get", "app/a", "--profile", "prod")
	s.run(2, "both CONCORD_PROFILE and CONCORD_TOKEN", "", "CONCORD_PROFILE=prod", "CONCORD_TOKEN=stale", "put", "app/a", "2")
	s.run(2, "cannot find the profile gone", "", "CONCORD_PROFILE=gone", "put", "app/a", "2")
	s.run(2, "The name of the variable is CONCORD_PROFILE", "", "CONCORD_PROFIL=other", "put", "app/a", "2")

	path := filepath.Join(s.dir, "profiles", "prod.json")
	s.check(os.Chmod(path, 0o644))
	s.run(1, "other users can access.*chmod 600", "", "put", "app/a", "2")
	s.check(os.Chmod(path, 0o600))

	// Another PKI, and a user.
	s.run(0, "", "secret\n", "user", "add", "ann", "--profile", n1.home)
	s.run(0, "logged in as ann.*--profile ann", "", "login", "--profile", "ann", "--endpoints", n1.clients,
		"--tls-ca", "n1/keys/ca.pem", "--user", "ann:secret")
	if strings.Contains(s.read(s.dir, "profiles", "ann.json"), "secret") {
		t.Error("the profile contains the password")
	}
	s.run(0, "1 of 1 voters", "", "CONCORD_PASSWORD=secret", "CONCORD_PROFILE=ann", "cluster", "status")
	s.run(2, "several profiles: ann, prod", "", "put", "app/a", "2")
	s.run(4, "belongs to another cluster", "", "login", "--profile", "ann", "--endpoints", addr, "--token=")
	s.run(0, "^1", "", "CONCORD_TOKEN=stale", "lock", "app/job", "--profile", "prod", "--", "concord", "get", "app/a")
	s.run(0, "^1", "", "run", "--prefix", "app/", "--profile", "prod", "--", "concord", "get", "app/a")
	s.run(0, "^1", "", "watch", "app/a", "--rev", "1", "--limit", "1", "--profile", "prod", "--exec", "concord get app/a")
	if list := s.run(0, "ann.*user ann.*prod.*token", "", "profile", "ls") + s.run(0, "prod authority", "", "profile", "show", "prod"); strings.Contains(list, "sk_") {
		t.Errorf("the output contains a token:\n%s", list)
	}
	s.run(0, "ETCDCTL_ENDPOINTS=https://.*ETCDCTL_CACERT=.*prod.ca.pem", "", "profile", "export", "etcdctl", "prod")
	s.run(0, `cacert = ".*Bearer sk_.*connect-to = "member.concord.internal::127`, "", "profile", "export", "curl", "prod")
	s.run(0, "prod.ca.pem", "", "profile", "export", "etcdctl", "--profile", "prod")
	s.run(0, "user ann", "", "profile", "show", "--profile", "ann")
	s.run(2, "cannot be combined", "", "profile", "export", "etcdctl", "ann", "--profile", "prod")
	s.run(2, "NAME: it is empty", "", "CONCORD_PROFILE=prod", "profile", "export", "etcdctl", "")
	s.run(0, "removed", "", "profile", "rm", "ann")
	s.run(2, "", "", "profile", "rm", "n1/setup.json")
	s.run(0, "^1", "", "get", "app/a")

	checkChildCredentials(s, n1)
	other := n1.root(0, "", "token", "create", "--name", "other", "--prefix", "app/", "--allow", "read", "--login")
	s.run(4, "already has the token web; nothing was saved.*--yes", other, "login")
	s.run(4, "already has the token web", "", "login", "--refresh", "--token-file", "reader.token")
	s.run(0, "", "", "put", "app/a", "1")
	s.run(0, "logged in as other.*replaces the token web", other, "login", "--yes")
	s.run(0, "logged in as web", code, "login", "--yes")

	s.run(0, "revoked", code, "token", "revoke", "-", "--profile", n1.home)
	s.run(6, "profile prod: .*concord login", "", "get", "app/a")
	s.run(6, "profile prod: .*concord login", "", "cluster", "status")
	s.run(0, "logged in as other.*no longer valid", other, "login")
}

// checkChildCredentials checks that a child process has the credentials of its parent, and not the
// root token of the profile.
func checkChildCredentials(s *site, n1 *siteMachine) {
	token := n1.root(0, "", "token", "create", "--name", "reader", "--prefix", "app/", "--allow", "read")
	s.check(os.WriteFile(filepath.Join(s.dir, "reader.token"), []byte(token), 0o600))
	child := func(code int, pattern, flag, script string) {
		s.Helper()
		s.run(code, pattern, "", "run", "--prefix", "app/", "--profile", n1.home, flag, "--", "sh", "-c", script)
	}
	child(6, "^1.*permission", "--token-file=reader.token", "cd /; concord get app/a && concord put app/a child")
	child(6, "permission", "--token-file=reader.token", "concord run --prefix app/ --profile ./n1 -- concord put app/a child")
	child(0, token, "--token-file=reader.token", "concord profile export etcdctl")
	child(2, "parent command.*--token-file", "--token="+token, "concord put app/a child")
	s.check(os.WriteFile(filepath.Join(s.dir, "editor"), []byte("concord put app/a child"), 0o600))
	s.run(1, "permission", "", "EDITOR=sh editor", "edit", "app/a", "--profile", n1.home, "--token-file", "reader.token")
	child(0, "^1", "--token="+token, "concord get app/a --token-file reader.token")
}

func TestAuthorityRotation(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	n1 := s.machine("n1")
	n1.start(n1.initArgs()).await("Started n1")
	next, err := certs.NewKeys("next authority", 100*24*time.Hour)
	s.check(err)
	replace := func(name, text string) {
		s.check(atomicfile.Replace(filepath.Join(n1.home, "keys", name), []byte(text)))
	}
	replace("ca.pem", s.read(n1.home, "keys", "ca.pem")+next.Authorities)
	n1.root(0, "Updated", "login", "--refresh")
	token := n1.root(0, "", "cluster", "invite")

	cfg, err := client.LoadProfile(n1.home)
	s.check(err)
	cfg.Timeout = time.Minute
	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	load.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
			c, err := client.New(cfg)
			if err == nil {
				_, err = c.ClusterMembers(t.Context()) // a call that is not retried after a failed handshake
				_ = c.Close()
			}
			if err != nil {
				t.Errorf("a new connection during the rotation: %v", err)
				return
			}
		}
	})
	defer load.Wait()
	defer stop()
	replace("ca.key", next.Key)
	s.until("authority expires on", "cluster", "status", "--profile", n1.home)
	replace("ca.pem", next.Authorities)
	n1.root(0, "Updated", "login", "--refresh")
	if shown := s.run(0, "next authority", "", "profile", "show", n1.home); strings.Contains(shown, "prod authority") {
		t.Errorf("the profile still has the old authority:\n%s", shown)
	}
	s.machine("n2").failToJoin(4, "no certificate of the expected authority.*cluster invite", token)
	stop()
	load.Wait()

	// After the expiry, the member starts, and a new authority repairs it.
	expired, err := certs.NewKeys("expired authority", -time.Minute)
	s.check(err)
	s.check(n1.process.Terminate())
	replace("ca.pem", expired.Authorities)
	replace("ca.key", expired.Key)
	n1.start(n1.initArgs()).await("the certificate authority has expired").await("serves clients")
	n1.root(5, "expired.*must be replaced", "get", "a", "--tls-ca", "n1/keys/ca.pem")
	replace("ca.pem", next.Authorities)
	replace("ca.key", next.Key)
	n1.root(0, "", "put", "a", "1", "--timeout", "1m")
}

func TestInviteWithOwnCertificate(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	n1 := s.machine("n1")
	s.run(0, "", "", "init", "keys", "--host", "localhost")
	s.run(0, "", "", "tls", "server", "named", "--dir", "keys", "--host", "localhost")
	serve := n1.flags("serve", "--env", "prod", "--cluster", "old", "--data-dir", "data", "--secret-file", "keys/secret",
		"--root-token-file", "keys/root.token")
	n1.start(append(serve, "--bootstrap-expect", "1", "--tls-cert", "keys/named.pem", "--tls-key", "keys/named.key")).await("serves clients")
	named := strings.Replace(n1.clients, "127.0.0.1", "localhost", 1)
	login := []string{"login", "--endpoints", named, "--tls-ca", "keys/ca.pem", "--token-file", "keys/root.token"}
	s.until("Saved profile old", login...)
	s.run(0, named, "", "cluster", "members") // the certificate lacks the address
	s.run(4, "uses tls-cert.*copy the settings", "", "cluster", "invite")
	s.run(4, "without --login", "", "token", "create", "--role", "root", "--login")

	s.check(n1.process.Terminate())
	s.run(1, "certificate for any user", "", append(serve, "--tls-authority", "keys", "--tls-client-ca", "keys/ca.pem")...)
	n1.start(append(serve, "--tls-authority", "keys", "--join-only")).await("serves clients")
	n2 := s.machine("n2")
	n2.start(n2.joinArgs(s.run(0, "", "", "cluster", "invite"))).await("n2 joined old")
}
