package main

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
	"github.com/concord-kv/concord/test/harness/need"
)

// TestSecretsOfThreeMembers is like TestSecretsAreNotExposed, with three members. They receive
// the cluster secret in the environment, with a flag, and as a file name in the
// environment. The clients have tokens and passwords in the environment.
func TestSecretsOfThreeMembers(t *testing.T) {
	need.Long(t)
	l := newSecretsTest(t)
	l.runCommand("", "init", "prod", "--cluster", "canary", "--host", "127.0.0.1")
	secret := strings.TrimSpace(l.watchSecret("the secret of the cluster", l.read("prod/secret")))
	root := strings.TrimSpace(l.watchSecret("the root token", l.read("prod/root.token")))
	for _, name := range []string{"server", "admin", "ca"} {
		l.addPEM("the key of "+name, l.read("prod/"+name+".key"))
	}
	var members []*cluster.Process
	var addrs, joins []string
	for range 3 {
		addrs, joins = append(addrs, loopback.For(l)), append(joins, loopback.For(l))
	}
	for i, env := range [][]string{
		{"CONCORD_SECRET=" + secret, "CONCORD_ROOT_TOKEN_FILE=prod/root.token"},
		nil,
		{"CONCORD_SECRET_FILE=prod/secret", "CONCORD_LOG_LEVEL=debug", "CONCORD_TLS_KEY=prod/server.key", "CONCORD_TLS_CERT=prod/server.pem"},
	} {
		args := []string{
			"serve", "--env", "prod", "--name", fmt.Sprint("n", i+1), "--cluster", "canary", "--no-multicast", "--gossip-addr", loopback.For(l), "--peer-addr", joins[i],
			"--join", strings.Join(joins, ","), "--client-addr", addrs[i], "--data-dir", fmt.Sprint("d", i+1),
		}
		if i != 2 {
			args = append(args, "--log-level", "debug", "--tls-cert", "prod/server.pem", "--tls-key", "prod/server.key")
		}
		if i == 1 {
			args = append(args, "--secret-file", "prod/secret")
		}
		if i != 0 {
			args = append(args, "--root-token-file", "prod/root.token")
		}
		members = append(members, l.launch(env, args...))
	}
	for _, p := range members {
		l.serving(p)
	}
	l.env = append(l.env, "CONCORD_ENDPOINTS="+strings.Join(addrs, ","), "CONCORD_CLIENT_TLS_CA=prod/ca.pem", "CONCORD_TOKEN="+root)
	l.web.Transport, l.base = transportFor(t, l.file("prod/ca.pem")), "https://"+addrs[0]
	l.ready()
	access, revoked, password := l.clients()
	for i, p := range members {
		l.base = "https://" + addrs[i]
		l.ready()
		l.member = p
		l.useCredentials(root, []string{access, revoked}, password, "another-horse-entirely-here")
	}
	for i, p := range members { // one member crashes, the others are stopped
		l.member = p
		l.end([]os.Signal{syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGTERM}[i])
	}
	l.checkFiles("d1", "d2", "d3", "monday.backup")
	t.Logf("searched %[3]d MiB of three members for %[1]d secrets in %[2]d encodings", l.secrets(), len(l.forms), l.seen>>20)
	if l.seen < 3<<20 {
		t.Errorf("searched %d bytes, want at least 3 MiB", l.seen)
	}
}

func (s *secretScanner) secrets() int {
	names := map[string]bool{}
	for _, f := range s.forms {
		names[f.secret] = true
	}
	return len(names)
}

func (l *secretsTest) clients() (access, revoked, password string) {
	l.Helper()
	check := func(args ...string) {
		l.checkNoSecrets(fmt.Sprintf("concord %v", args), []byte(l.runCommand("", args...)))
	}
	check("put", "k", "v")
	password = l.watchSecret("a password", "correct-horse-battery-staple")
	changed := l.watchSecret("a new password", "another-horse-entirely-here")
	l.runCommand(password, "user", "add", "alice")
	l.runCommand("", "role", "add", "app")
	l.runCommand("", "role", "grant", "app", "readwrite", "app/", "--prefix")
	l.runCommand("", "user", "grant", "alice", "app")
	l.runCommand(changed, "user", "passwd", "alice")
	access = strings.TrimSpace(l.watchSecret("an access token", l.runCommand("", "token", "create", "--name", "ci", "--role", "app")))
	revoked = strings.TrimSpace(l.watchSecret("a revoked token", l.runCommand("", "token", "create", "--name", "old", "--role", "app", "-o", "value")))
	l.checkNoSecrets("token revoke", []byte(l.runCommand(revoked, "token", "revoke", "-")))
	l.checkNoSecrets("can", []byte(l.runCommand(access, "can", "-", "read", "app/x")))
	for _, line := range []string{
		"token ls", "token ls -o json", "cluster status", "cluster status -o json", "cluster members -o json", "cluster autopilot", "top --once", "log-level --all",
		"user ls", "user get alice", "role get app", "auth status", "lease ls", "get k -o json", "backup create monday.backup", "backup verify monday.backup",
	} {
		check(strings.Fields(line)...)
	}
	good := l.env
	for who, env := range map[string][]string{
		"a revoked token": {"CONCORD_TOKEN=" + revoked}, "a mistyped token": {"CONCORD_TOKEN=" + access[:40] + "x" + access[41:]},
		"an old password": {"CONCORD_TOKEN=", "CONCORD_USER=alice", "CONCORD_PASSWORD=" + password},
		"a token too":     {"CONCORD_USER=alice:" + changed}, "rights that do not reach": {"CONCORD_TOKEN=" + access},
	} {
		l.env = append(good[:len(good):len(good)], env...)
		for _, line := range []string{"get k", "token ls", "cluster move-leader", "top --once", "user ls"} {
			l.checkNoSecrets(who+" with concord "+line, []byte(l.fails(strings.Fields(line)...)))
		}
	}
	l.env = append(good[:len(good):len(good)], "CONCORD_TOKEN=", "CONCORD_USER=alice", "CONCORD_PASSWORD="+changed)
	check("put", "app/x", "v")
	l.env = good
	return access, revoked, password
}

// fails runs a command whose exit code does not matter, and returns its output.
func (l *secretsTest) fails(args ...string) string {
	l.Helper()
	cmd := l.command(args...)
	killer := time.AfterFunc(2*time.Minute, func() { _ = cmd.Process.Kill() })
	defer killer.Stop()
	out, _ := cmd.CombinedOutput() // the exit code is not checked
	if len(out) == 0 {
		l.Errorf("concord %v: no output, want an error message", args)
	}
	return string(out)
}
