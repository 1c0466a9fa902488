package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
	"github.com/concord-kv/concord/test/harness/need"
)

// secretsTest runs a member and searches its output, responses and files for secrets.
type secretsTest struct {
	*testing.T
	secretScanner
	dir    string
	member *cluster.Process
	env    []string // environment of client commands
	web    *http.Client
	base   string // URL of the member
	stderr []string
}

func newSecretsTest(t *testing.T) *secretsTest {
	return &secretsTest{T: t, dir: t.TempDir(), web: &http.Client{Timeout: time.Minute}, env: append(os.Environ(), "CONCORD_TOKEN=", "CONCORD_USER=")}
}

func (l *secretsTest) file(name string) string { return filepath.Join(l.dir, name) }

func (l *secretsTest) read(name string) string {
	l.Helper()
	data, err := os.ReadFile(l.file(name))
	if err != nil {
		l.Fatal(err)
	}
	return string(data)
}

// watchSecret adds a secret to the search, and returns it.
func (l *secretsTest) watchSecret(name, value string) string {
	l.add(name, strings.TrimSpace(value))
	return value
}

func (l *secretsTest) command(args ...string) *exec.Cmd {
	cmd := exec.Command("concord", args...)
	cmd.Dir, cmd.Env = l.dir, l.env
	return cmd
}

func (l *secretsTest) runCommand(input string, args ...string) string {
	l.Helper()
	cmd := l.command(args...)
	cmd.Stdin = strings.NewReader(input)
	var out, said bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &said
	if err := cmd.Run(); err != nil {
		l.Fatalf("concord %v: %v: %s%s", args, err, out.Bytes(), said.Bytes())
	}
	l.stderr = append(l.stderr, said.String())
	return out.String()
}

func (l *secretsTest) start(args ...string) {
	l.Helper()
	l.serving(l.launch(nil, args...))
}

func (l *secretsTest) launch(env []string, args ...string) *cluster.Process {
	l.Helper()
	cmd := exec.Command("concord", args...)
	cmd.Dir, cmd.Env = l.dir, append([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + l.dir, "GOTRACEBACK=all"}, env...)
	p, err := cluster.Start(cmd, "")
	if err != nil {
		l.Fatal(err)
	}
	l.Cleanup(p.Kill)
	l.member = p
	return p
}

// servingPattern matches the log line with the address at which a member serves clients.
var servingPattern = regexp.MustCompile(`(?:serves clients at |serve client requests","urls":")([^\s,"]+)`)

// serving waits until a member serves clients. It searches the data that other users of the
// machine can see, except for the environment variables that the test has set.
func (l *secretsTest) serving(p *cluster.Process) {
	l.Helper()
	if _, err := p.WaitFor(servingPattern); err != nil {
		l.Fatal(err)
	}
	need.That(l.T, runtime.GOOS == "linux", "the directory /proc of Linux")
	for _, name := range []string{"cmdline", "environ"} {
		data, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", p.Cmd.Process.Pid, name))
		if err != nil {
			l.Fatal(err)
		}
		if name == "environ" {
			for _, own := range p.Cmd.Env {
				data = bytes.ReplaceAll(data, []byte(own+"\x00"), nil)
			}
		}
		l.checkNoSecrets("the process's "+name, data)
	}
}

// end sends a signal to the member, waits for its end, and searches its output.
func (l *secretsTest) end(how os.Signal) {
	l.Helper()
	if err := l.member.Cmd.Process.Signal(how); err != nil {
		l.Fatal(err)
	}
	select {
	case <-l.member.Ended:
	case <-time.After(time.Minute):
		l.Fatalf("the member did not end within one minute:\n%s", l.member.Output())
	}
	l.checkNoSecrets("the log", []byte(l.member.Output()))
}

func (l *secretsTest) checkNoSecrets(where string, data []byte) {
	l.Helper()
	for _, leak := range l.find(where, data) {
		l.Error(leak)
	}
}

// request sends a request. It searches the response for secrets, unless the response is
// that of a login.
func (l *secretsTest) request(method, path, token, body string) (int, []byte) {
	l.Helper()
	ctx, cancel := context.WithTimeout(l.Context(), time.Minute)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, method, l.base+path, strings.NewReader(body))
	if err != nil {
		l.Fatal(err)
	}
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := l.web.Do(r)
	if err != nil {
		l.Fatal(err)
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	if err != nil {
		l.Fatal(err)
	}
	if path != "/v3/auth/authenticate" {
		l.checkNoSecrets(method+" "+path, answer)
	}
	return resp.StatusCode, answer
}

func (l *secretsTest) login(name, password string) string {
	l.Helper()
	body, _ := json.Marshal(map[string]string{"name": name, "password": password}) // cannot fail
	code, answer := l.request(http.MethodPost, "/v3/auth/authenticate", "", string(body))
	var got struct{ Token string }
	if err := json.Unmarshal(answer, &got); code != http.StatusOK || err != nil || got.Token == "" {
		l.Fatalf("login of %s: status %d: %s", name, code, answer)
	}
	return got.Token
}

// inspectPages requests all pages with internal data, and sends invalid requests.
func (l *secretsTest) inspectPages(root string) {
	l.Helper()
	for _, path := range []string{
		"/metrics", "/debug/vars", "/debug/pprof/", "/debug/pprof/heap", "/debug/pprof/heap?debug=1", "/debug/pprof/allocs", "/debug/pprof/goroutine?debug=2",
		"/debug/pprof/trace?seconds=0.1", "/debug/pprof/profile?seconds=1", "/debug/pprof/cmdline", "/version", "/health", "/livez?verbose", "/readyz?verbose",
		"/v1/cluster/status", "/v1/cluster/members", "/v1/cluster/autopilot", "/v1/auth/tokens", "/v1/log-level", "/v1/nothing",
	} {
		if code, _ := l.request(http.MethodGet, path, root, ""); code != http.StatusOK && path != "/debug/pprof/cmdline" && path != "/v1/nothing" {
			l.Errorf("%s: status %d, want 200", path, code)
		}
		for _, token := range []string{"", root + "x"} {
			l.request(http.MethodGet, path, token, "")
		}
	}
	for _, path := range []string{"/v3/auth/user/list", "/v3/auth/user/get", "/v3/auth/role/list", "/v3/cluster/member/list", "/v3/maintenance/status", "/v3/auth/status"} {
		l.request(http.MethodPost, path, root, `{"name":"root"}`)
		l.request(http.MethodPost, path, "no-"+root, `{}`)
	}
	// An error response must not contain secrets of the request.
	l.request(http.MethodPost, "/v3/kv/range", root, `{"token":"`+root+`"}`)
	l.request(http.MethodPost, "/v1/auth/tokens", root, `{"nonsense":"`+root+`"}`)
	l.request(http.MethodPut, "/v1/cluster/autopilot", root, `{"dead_server_wait":"`+root+`"}`)
}

// checkFiles searches the files on disk and the error output of all commands.
func (l *secretsTest) checkFiles(names ...string) {
	l.Helper()
	for _, name := range names {
		leaks, err := l.findIn(l.file(name))
		if err != nil {
			l.Error(err)
		}
		for _, leak := range leaks {
			l.Error(leak)
		}
	}
	for _, said := range l.stderr {
		l.checkNoSecrets("the error output of a command", []byte(said))
	}
}

// TestSecretsAreNotExposed runs a member with --env prod, with logins, tokens, a backup and a
// crash. It searches all output and all files for secrets.
func TestSecretsAreNotExposed(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newSecretsTest(t)
	at, peer, gossip := loopback.For(l), loopback.For(l), loopback.For(l)
	l.runCommand("", "init", "prod", "--bootstrap-expect", "1", "--cluster", "canary", "--host", "127.0.0.1")
	l.watchSecret("the secret of the cluster", l.read("prod/secret"))
	root := strings.TrimSpace(l.watchSecret("the root token", l.read("prod/root.token")))
	for _, name := range []string{"server", "admin", "ca"} {
		l.addPEM("the key of "+name, l.read("prod/"+name+".key"))
	}
	serve := []string{
		"serve", "--env", "prod", "--name", "n1", "--cluster", "canary", "--bootstrap-expect", "1", "--no-multicast", "--gossip-addr", gossip, "--peer-addr", peer,
		"--secret-file", "prod/secret", "--root-token-file", "prod/root.token", "--tls-cert", "prod/server.pem", "--tls-key", "prod/server.key",
		"--client-addr", at, "--data-dir", "data", "--log-level", "debug",
	}
	l.start(serve...)
	l.env = append(l.env, "CONCORD_ENDPOINTS="+at, "CONCORD_CLIENT_TLS_CA=prod/ca.pem", "CONCORD_TOKEN_FILE=prod/root.token")
	l.web.Transport, l.base = transportFor(t, l.file("prod/ca.pem")), "https://"+at
	l.ready()
	l.runCommand("", "put", "k", "v")
	password := l.watchSecret("a password", "correct-horse-battery-staple")
	changed := l.watchSecret("a new password", "another-horse-entirely-here")
	l.runCommand(password, "user", "add", "alice")
	l.runCommand("", "role", "add", "app")
	l.runCommand("", "role", "grant", "app", "readwrite", "app/", "--prefix")
	l.runCommand("", "user", "grant", "alice", "app")
	l.runCommand(changed, "user", "passwd", "alice")
	access := strings.TrimSpace(l.watchSecret("an access token", l.runCommand("", "token", "create", "--name", "ci", "--role", "app")))
	revoked := strings.TrimSpace(l.watchSecret("a revoked token", l.runCommand("", "token", "create", "--name", "old", "--role", "app")))
	l.runCommand("", "token", "revoke", "old")
	l.runCommand("", "token", "ls")
	l.useCredentials(root, []string{access, revoked}, password, changed)
	l.runCommand("", "backup", "create", "monday.backup")
	l.end(syscall.SIGQUIT) // Go prints the stacks of all goroutines
	if !strings.Contains(l.member.Output(), "goroutine ") {
		t.Errorf("no stacks in the output after SIGQUIT:\n%s", l.member.Output())
	}
	l.start(serve...)
	l.runCommand("", "get", "k")
	l.end(syscall.SIGTERM)
	l.checkFiles("data", "monday.backup")
	if l.seen < 1<<20 {
		t.Errorf("searched %d bytes, want at least 1 MiB", l.seen)
	}

	// The search must find a secret that a client has written to a key.
	if t.Failed() {
		return
	}
	l.start(serve...)
	l.runCommand("", "put", "mistake", "the token is "+access)
	l.end(syscall.SIGTERM)
	if leaks, err := l.findIn(l.file("data")); err != nil || !slices.ContainsFunc(leaks, func(s string) bool { return strings.HasPrefix(s, "an access token is in ") }) {
		t.Errorf("written token not found: %q, error %v", leaks, err)
	}
}

// useCredentials sends requests with valid and invalid tokens and passwords.
func (l *secretsTest) useCredentials(root string, access []string, password, changed string) {
	l.Helper()
	session := l.watchSecret("a session", l.login("alice", changed))
	for _, token := range append([]string{root, session, session + "x", access[0] + "x"}, access...) {
		for _, path := range []string{"/v3/kv/range", "/v3/kv/put", "/v3/auth/user/list", "/v3/lease/grant"} {
			l.request(http.MethodPost, path, token, `{"key":"YXBwL2E=","value":"dg==","TTL":"60"}`)
		}
	}
	for _, wrong := range []string{password, changed + "x", root + "x"} {
		body := fmt.Sprintf(`{"name":"alice","password":%q}`, wrong)
		if code, answer := l.request(http.MethodPost, "/v3/auth/authenticate", "", body); code == http.StatusOK {
			l.Errorf("login with a wrong password: %s, want an error", answer)
		} else {
			l.checkNoSecrets("the response to a rejected login", answer)
		}
	}
	l.inspectPages(root)
}

// ready waits until the member is ready and authentication is enabled.
func (l *secretsTest) ready() {
	l.Helper()
	for end := time.Now().Add(time.Minute); ; {
		code, answer := l.request(http.MethodGet, "/readyz", "", "")
		if code == http.StatusOK {
			return
		}
		if time.Now().After(end) {
			l.Fatalf("the member was not ready within one minute: %s", answer)
		}
	}
}

// transportFor returns a transport that trusts the CA certificate in a file.
func transportFor(t *testing.T, path string) *http.Transport {
	t.Helper()
	ca, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(ca) {
		t.Fatalf("no CA certificate in %s", path)
	}
	tr := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool}}
	t.Cleanup(tr.CloseIdleConnections)
	return tr
}

// TestSecretsOfJWT is like TestSecretsAreNotExposed, with etcd's flags and JSON Web Tokens.
func TestSecretsOfJWT(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newSecretsTest(t)
	at, peer := loopback.For(l), loopback.For(l)
	key := l.watchSecret("the key of tokens", "the-key-that-signs-all-tokens")
	if err := os.WriteFile(l.file("jwt.key"), []byte(key), 0o600); err != nil {
		t.Fatal(err)
	}
	l.env, l.base = append(l.env, "CONCORD_ENDPOINTS="+at), "http://"+at
	l.start("etcd", "--name", "n1", "--data-dir", "data", "--listen-client-urls", "http://"+at, "--advertise-client-urls", "http://"+at,
		"--listen-peer-urls", "http://"+peer, "--initial-advertise-peer-urls", "http://"+peer, "--initial-cluster", "n1=http://"+peer,
		"--auth-token", "jwt,sign-method=HS256,priv-key=jwt.key", "--enable-pprof", "--log-level", "debug")
	password := l.watchSecret("the password of root", "correct-horse-battery-staple")
	l.runCommand(password, "user", "add", "root")
	l.runCommand("", "user", "grant", "root", "root")
	l.runCommand("", "auth", "enable")
	root := l.login("root", password)
	if strings.Count(root, ".") != 2 {
		t.Errorf("login token %s, want a JSON Web Token", root)
	}
	signature := root[strings.LastIndexByte(root, '.')+1:]
	l.watchSecret("a JSON Web Token", root)
	l.watchSecret("the signature of a token", signature)
	l.inspectPages(root)
	code, answer := l.request(http.MethodPost, "/v3/maintenance/snapshot", root, "{}")
	if code != http.StatusOK || len(answer) < 1<<10 {
		t.Errorf("snapshot: status %d, %d bytes; want 200 and at least 1 KiB", code, len(answer))
	}
	l.end(syscall.SIGQUIT)
	l.checkFiles("data")
}
