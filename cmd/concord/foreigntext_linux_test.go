package main

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/certstest"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
	"github.com/concord-kv/concord/test/harness/need"
)

const (
	shellText   = "$(touch pwned);`touch pwned`'\" x"
	foreignText = "\x1b[8m\r\u009b\u202e\n" + shellText
)

// TestForeignTextStaysText sends control codes and shell characters through the fields that a
// client can choose. Where a field rejects control codes, it gets only the shell characters.
func TestForeignTextStaysText(t *testing.T) {
	need.Long(t)
	const shell, text = shellText, foreignText
	s := newSite(t)
	m := s.machine("n1")
	m.start(m.initArgs()).await("Started n1")
	s.run(0, "", m.root(0, "", "token", "create", "--name", "alice", "--role", "root", "--login"), "login")
	root := s.run(0, "", "", "token", "create", "--role", "root")
	limited := s.run(0, "", "", "token", "create", "--prefix", "app/", "--allow", "read")
	put := func(token, key, value string) { m.call(token, "PUT", "/v1/keys?key="+url.QueryEscape(key), value) }
	encoded, err := json.Marshal(text)
	s.check(err)

	put(root, "_concord/services/"+text+"/"+text, "{}")
	put(root, "_concord/services/--endpoints=x/a", `{"address":`+string(encoded)+`}`)
	put(root, "_concord/readers/a", fmt.Sprintf(`{"name":%s,"instance":%[1]s,"reason":%[1]s,"rejected":2}`, encoded))
	s.run(0, "", "", "quota", "set", "q"+text, "--max-keys", "1")
	put(root, "q"+text, "1")
	s.run(0, "", "", "queue", "add", "jobs"+text, "x")
	s.run(0, "", "", "queue", "work", "jobs"+text, "--max-attempts", "1", "--until-empty", "--", "sh", "-c", `echo "$0" >&2; exit 1`, text)
	s.repeat(func() {
		put(limited, text, "1")
		m.call(root, "GET", "/"+url.PathEscape(text), "")
		m.call("", "POST", "/v3/auth/authenticate", fmt.Sprintf(`{"name":%s,"password":"wrong"}`, encoded))
		m.call("\u009b\u202e"+shell, "GET", "/v1/keys/a", "")
		m.call(root, "OPTIONS", "/v1/keys/a", "", "Origin", "https://\u009b\u202e'concord undo 1'"+shell)
	})
	s.wantOnlyText([]string{
		kinds.ServiceGone, kinds.Configuration, kinds.Quota, kinds.Queue, kinds.Refusals, kinds.StrayRequests, kinds.ClientErrors,
	})
}

// TestForeignNamesStayText does the same for the names of members and certificates.
func TestForeignNamesStayText(t *testing.T) {
	need.Long(t)
	s := newSite(t)
	pair, _ := certstest.New(t, foreignText)
	pair.Leaf.NotBefore = time.Now().AddDate(-1, 0, 0) // only a certificate at the end of its life is a finding
	cert, err := x509.CreateCertificate(rand.Reader, pair.Leaf, pair.Leaf, pair.Leaf.PublicKey, pair.PrivateKey)
	s.check(err)
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	s.check(err)
	for file, block := range map[string]*pem.Block{
		"cert.pem": {Type: "CERTIFICATE", Bytes: cert}, "key.pem": {Type: "PRIVATE KEY", Bytes: key},
	} {
		s.check(os.WriteFile(filepath.Join(s.dir, file), pem.EncodeToMemory(block), 0o600))
	}
	m := s.machine("\x1b[8m\u202e$(>pwned)") // --peers permits no white space
	files := []string{"--tls-cert", "cert.pem", "--tls-key", "key.pem"}
	withoutDiscovery := []string{"CONCORD_GOSSIP_ADDR=", "CONCORD_NO_MULTICAST="}
	serve := m.flags("serve", "--data-dir", "data", "--peers", m.name+"="+m.peers, "--tls-client-ca", "cert.pem")
	m.start(slices.Concat(withoutDiscovery, serve, files))
	m.await("serves clients at")
	flags := append(files, "--tls-ca", "cert.pem", "--endpoints", m.clients)
	s.run(0, "", "", append([]string{"cluster", "add", loopback.For(t), "--name", "new" + foreignText}, flags...)...)
	s.repeat(func() { _ = s.command(s.Context(), append([]string{"get", "a", "--rev", "99"}, flags...)...).Run() }) // a future revision
	s.wantOnlyText([]string{kinds.Certificate, kinds.Learner, kinds.ClientErrors}, flags...)
}

// wantOnlyText waits for a finding of each wanted kind. It then checks that no output has control
// codes, and that no advised command runs foreign text.
func (s *site) wantOnlyText(want []string, flags ...string) {
	t := s.T
	var d kv.Diagnosis
	cluster.Until(t, "a finding of each kind", func(context.Context) error {
		time.Sleep(time.Second)
		d = s.diagnose(flags...)
		for _, kind := range want {
			if !slices.ContainsFunc(d.Findings, func(f kv.Finding) bool { return f.Kind == kind }) {
				return fmt.Errorf("%s is missing in %v", kind, d.Findings)
			}
		}
		return nil
	})
	wantPrintable := func(what, lines string) {
		if !utf8.ValidString(lines) || strings.ContainsFunc(lines, func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) }) {
			t.Errorf("%s has control codes: %q", what, lines)
		}
		if strings.Contains(lines, "\n$(touch") {
			t.Errorf("in %s, foreign text begins a line: %q", what, lines)
		}
	}
	for _, f := range d.Findings {
		wantPrintable(f.Kind, strings.Join([]string{f.Subject, f.Problem, f.Headline, f.Evidence, f.Detail, f.Next, f.Step, f.Command}, " "))
		if strings.Contains(strings.ReplaceAll(f.Step, f.Member, ""), "pwned") { // a step names its member
			t.Errorf("the advice %q has foreign text outside its command", f.Step)
		}
		stub := exec.Command("sh", "-c", "concord() { :; }\n"+f.Command)
		stub.Dir = s.dir
		if out, err := stub.CombinedOutput(); err != nil {
			t.Errorf("%s: %v: %s", f.Command, err, out)
		}
	}
	if _, err := os.Stat(filepath.Join(s.dir, "pwned")); err == nil {
		t.Errorf("an advised command has run foreign text: %v", d.Findings)
	}
	for _, command := range []string{"doctor --all", "doctor --events", "doctor --keys", "doctor --slow", "cluster status"} {
		out, _ := s.command(t.Context(), append(strings.Fields(command), flags...)...).CombinedOutput() // the exit code can be 1
		wantPrintable(command, string(out))
	}
}
