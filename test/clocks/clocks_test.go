//go:build netns

package clocks

import (
	"context"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/fakeissuer"
)

var prebuilt = flag.String("clocks.program", "", "use this program, whose clock follows $WALL_OFFSET_FILE, instead of building one")

// fixture is a cluster of three members. Each member has its own clock, and the command line has
// the clock "client".
type fixture struct {
	*cluster.Cluster
	program, dir, token string
	issuer              *fakeissuer.Issuer
}

// newFixture starts members whose clocks are all ahead by the given duration.
func newFixture(t *testing.T, ahead time.Duration) *fixture {
	f := &fixture{program: *prebuilt, dir: t.TempDir()}
	if f.program == "" {
		f.program = buildWithWrongClock(t)
	}
	f.Cluster = cluster.NewFor(t, cluster.Config{Program: f.program, Size: 3})
	for _, m := range f.Members {
		m.BeforeStart = func(cmd *exec.Cmd) { cmd.Env = append(cmd.Environ(), f.clockVariable(m.Name)) }
		f.setClock(t, m.Name, ahead)
	}
	must(t, f.Start(t.Context()))
	return f
}

// configure adds authentication, an issuer of JWTs and scheduled backups.
func (f *fixture) configure(t *testing.T) {
	f.issuer = fakeissuer.Start()
	t.Cleanup(f.issuer.Close)
	f.token = f.ok(t, f.Members[0], "token", "create", "--role", "root", "--name", "admin")
	for _, command := range []string{
		"user add root --no-password", "user grant root root", "auth enable",
		"issuer set idp " + f.issuer.URL + " --audience concord --yes",
		"issuer rule set staff --issuer idp --claim team=ops --role root --yes",
		"backup schedule backups --interval 1h --keep-all 90m --keep-daily 0 --keep-weekly 0 --keep-monthly 0",
	} {
		f.ok(t, f.Members[0], strings.Fields(strings.Replace(command, " backups ", " "+filepath.Join(f.dir, "backups")+" ", 1))...)
	}
}

func (f *fixture) clockVariable(machine string) string {
	return "WALL_OFFSET_FILE=" + filepath.Join(f.dir, machine+".clock")
}

func (f *fixture) setClock(t *testing.T, machine string, ahead time.Duration) {
	must(t, os.WriteFile(filepath.Join(f.dir, machine+".clock"), fmt.Append(nil, int64(ahead.Seconds())), 0o600))
	time.Sleep(time.Second) // processes poll the file
}

// run runs a command against one member.
func (f *fixture) run(m *cluster.Member, args ...string) (stdout, stderr string, err error) {
	cmd := exec.Command(f.program, append(args, "--endpoints", m.ClientAddr, "--timeout", "1m")...)
	cmd.Env = []string{"HOME=" + f.dir, "CONCORD_PROFILE_DIR=" + filepath.Join(f.dir, "profiles"), f.clockVariable("client")}
	if f.token != "" && !strings.Contains(cmd.String(), "--jwt-source") {
		cmd.Env = append(cmd.Env, "CONCORD_TOKEN="+f.token)
	}
	var messages strings.Builder
	cmd.Stderr = &messages
	out, err := cmd.Output()
	return strings.TrimSpace(string(out)), messages.String(), err
}

func (f *fixture) ok(t *testing.T, m *cluster.Member, args ...string) string {
	t.Helper()
	stdout, stderr, err := f.run(m, args...)
	if err != nil {
		t.Fatalf("%s: %v: %s", args, err, stderr)
	}
	return stdout
}

// put writes a value, and returns a correct time at which the key has this value.
func (f *fixture) put(t *testing.T, m *cluster.Member, key, value string) string {
	f.ok(t, m, "put", key, value)
	at := time.Now().Add(100 * time.Millisecond)
	time.Sleep(200 * time.Millisecond)
	return at.UTC().Format(time.RFC3339Nano)
}

// checkRead checks that a read by time returns the right value, or fails because of a clock.
func (f *fixture) checkRead(t *testing.T, m *cluster.Member, key, at, want string) {
	t.Helper()
	got, stderr, err := f.run(m, "get", key, "--at", at)
	refused := err != nil && strings.Contains(stderr, "clock")
	if !refused && (got != want || err != nil) {
		t.Errorf("get --at %s: got %q and %v (%s), want %q", at, got, err, stderr, want)
	}
}

var blamesTime = regexp.MustCompile("clock|in the future")

// checkHTTP is like checkRead for a caller that does not compare clocks. It also checks that an
// undo fails if the read does.
func (f *fixture) checkHTTP(t *testing.T, m *cluster.Member, key, at, want string) {
	t.Helper()
	status, body := f.send(t, m, http.MethodGet, "/v1/keys/"+key+"?at="+url.QueryEscape(at), "")
	if status == http.StatusOK && body == want {
		return
	}
	if !blamesTime.MatchString(body) {
		t.Errorf("GET at=%s from %s: got %d and %q, want %q", at, m.Name, status, body, want)
	}
	status, body = f.send(t, m, http.MethodPost, "/v1/history/undo", fmt.Sprintf(`{"prefix": %q, "at": %q}`, key, at))
	if !blamesTime.MatchString(body) {
		t.Errorf("undo at=%s on %s: got %d and %q, want an error about a clock", at, m.Name, status, body)
	}
}

func (f *fixture) send(t *testing.T, m *cluster.Member, method, path, body string) (status int, response string) {
	request, err := http.NewRequestWithContext(t.Context(), method, "http://"+m.ClientAddr+path, strings.NewReader(body))
	must(t, err)
	request.Header.Set("Content-Type", "application/json")
	if f.token != "" {
		request.Header.Set("Authorization", "Bearer "+f.token)
	}
	res, err := http.DefaultClient.Do(request)
	must(t, err)
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	must(t, err)
	return res.StatusCode, string(text)
}

// awaitBackups waits until more than count full backups are verified, and returns their files.
func (f *fixture) awaitBackups(t *testing.T, count int) (files []string) {
	cluster.Until(t, "a full backup", func(context.Context) (err error) {
		files, err = filepath.Glob(filepath.Join(f.dir, "backups/*/full/*.sha256"))
		if len(files) <= count {
			return fmt.Errorf("the backups are %q, want more than %d", files, count)
		}
		return err
	})
	return files
}

func (f *fixture) roles(t *testing.T) (leader, follower *cluster.Member) {
	status := f.ok(t, f.Members[0], "cluster", "status")
	for line := range strings.Lines(status) {
		for _, m := range f.Members {
			if strings.HasPrefix(strings.Join(strings.Fields(line), " "), m.Name+" leader") {
				return m, f.Others(m)[0]
			}
		}
	}
	t.Fatalf("no leader in:\n%s", status)
	return nil, nil
}

func TestWrongClocks(t *testing.T) {
	f := newFixture(t, 0)
	f.configure(t)
	first := f.awaitBackups(t, 0)[0]
	for _, role := range []string{"leader", "follower", "client"} {
		for _, ahead := range []time.Duration{-8 * time.Hour, 8 * time.Hour} {
			t.Run(fmt.Sprint(role, "_", ahead), func(t *testing.T) { f.testEpisode(t, role, ahead) })
		}
	}
	if _, err := os.Stat(first); err != nil {
		t.Errorf("a backup was deleted within --keep-all: %v", err)
	}
}

// No record shows a step back if the clock was behind from the start. Only the other voters can
// contradict the leader, until its clock is corrected.
func TestClockBehindFromTheStart(t *testing.T) {
	f := newFixture(t, -8*time.Hour)
	leader, follower := f.roles(t)
	first := f.put(t, leader, "key", "first")
	f.put(t, leader, "key", "second")

	for _, m := range f.Others(leader) {
		f.setClock(t, m.Name, 0)
	}
	f.checkHTTP(t, leader, "key", first, "first")
	if _, body := f.send(t, leader, http.MethodGet, "/v1/history/revision?at="+first, ""); !strings.Contains(body, "clock") {
		t.Errorf("the leader has trusted its own clock: %s", body)
	}

	f.setClock(t, leader.Name, 0)
	after := f.put(t, leader, "key", "after")
	f.put(t, leader, "key", "last")
	for _, m := range f.Members {
		if got := f.ok(t, m, "get", "key", "--at", after); got != "after" {
			t.Errorf("%s: got %q for a time after the correction", m.Name, got)
		}
	}

	// The comparison of the clocks needs only a majority.
	must(t, follower.Pause())
	if status, body := f.send(t, leader, http.MethodGet, "/v1/keys/key?at="+after, ""); body != "after" {
		t.Errorf("got %d and %q while a follower is paused", status, body)
	}
	must(t, follower.Resume())
}

// All clocks are correct. A follower receives an election and two writes more than a minute late.
func TestDelayedFollowerRefusesNoRead(t *testing.T) {
	f := newFixture(t, 0)
	leader, follower := f.roles(t)
	f.put(t, follower, "key", "before")
	must(t, follower.Pause())
	for _, m := range f.Others(leader) {
		if m != follower {
			f.ok(t, leader, "cluster", "move-leader", m.Name)
		}
	}
	first := f.put(t, leader, "key", "first")
	f.put(t, leader, "key", "second")
	time.Sleep(70 * time.Second) // longer than the tolerance for clocks
	must(t, follower.Resume())

	for _, m := range f.Members {
		if got := f.ok(t, m, "get", "key", "--at", first); got != "first" {
			t.Errorf("%s: got %q, want the first value", m.Name, got)
		}
	}
}

// testEpisode works with the cluster while one clock is wrong, and checks the results after the
// correction. Commands go to a follower.
func (f *fixture) testEpisode(t *testing.T, role string, ahead time.Duration) {
	leader, m := f.roles(t)
	machine := map[string]string{"leader": leader.Name, "follower": m.Name, "client": "client"}[role]
	name := fmt.Sprint(role, ahead)
	jwt := filepath.Join(f.dir, name+".jwt")
	must(t, os.WriteFile(jwt, []byte(f.issuer.Sign(fakeissuer.Claims{"sub": name, "team": "ops", "iat": time.Now().Unix()})), 0o600))
	useJWT := []string{"put", "login", name, "--jwt-source", "file:" + jwt}
	f.ok(t, m, useJWT...)
	backups := len(f.awaitBackups(t, 0))
	before := f.put(t, m, name, "before")

	f.setClock(t, machine, ahead)
	during := f.put(t, m, name, "during")
	for _, asked := range f.Members {
		f.checkHTTP(t, asked, name, before, "before")
	}
	if role == "client" {
		f.checkRead(t, m, name, "0s", "during")
		_, stderr, err := f.run(m, "undo", "--prefix", name, "--at", "1s", "--dry-run")
		if err == nil {
			t.Errorf("undo has accepted a duration from a wrong clock: %s", stderr)
		}
	}
	offboard := []string{"auth", "offboard", "oidc:idp:" + name, "--yes"}
	_, refusal, offboardErr := f.run(m, offboard...)
	_, tokenWarning, err := f.run(m, "token", "create", "--role", "root", "--ttl", "1h")
	must(t, err)
	if role == "leader" {
		f.awaitBackups(t, backups)
	}

	f.setClock(t, machine, 0)
	after := f.put(t, m, name, "after")
	f.put(t, m, name, "last")
	if role == "leader" {
		f.awaitBackups(t, backups+1)
	}
	f.checkRead(t, m, name, before, "before")
	f.checkRead(t, m, name, during, "during")
	if got := f.ok(t, m, "get", name, "--at", after); got != "after" {
		t.Errorf("got %q for a time after the correction", got)
	}
	if role == "leader" && offboardErr == nil {
		t.Error("the offboarding has reported success under a wrong clock of the leader")
	}
	if offboardErr != nil {
		if !strings.Contains(refusal, "clock") {
			t.Errorf("the failed offboarding names no clock: %s", refusal)
		}
		f.ok(t, m, offboard...)
	}
	if _, _, err := f.run(m, useJWT...); err == nil {
		t.Error("the JWT works after the offboarding")
	}
	if role == "leader" && ahead < 0 && !strings.Contains(tokenWarning, "early") {
		t.Errorf("no warning about the token that has expired: %s", tokenWarning)
	}
}
