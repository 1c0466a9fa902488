package main

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/test/harness/fakeissuer"
	"github.com/concord-kv/concord/test/harness/poll"
)

// startAlone starts a cluster of one member. The function do runs a command with the profile of
// that member.
func (s *site) startAlone() (n1 *siteMachine, do func(code int, pattern, command string) string) {
	n1 = s.machine("n1")
	n1.start(n1.initArgs()).await("Started n1")
	return n1, func(code int, pattern, command string) string {
		s.Helper()
		return n1.root(code, pattern, strings.Fields(command)...)
	}
}

func TestOffboardingDoesNotSpareTheRuleOfItsCaller(t *testing.T) {
	s, issuer := newSite(t), fakeissuer.Start()
	defer issuer.Close()
	_, do := s.startAlone()
	s.saveSecret("stolen", do(0, "", "token create --name stolen --role root"))
	do(0, "", "issuer set ci --audience concord "+issuer.URL)
	do(0, "", "issuer rule set admins --issuer ci --claim sub=alice --role root --token-file stolen")
	for _, name := range []string{"alice", "thief"} {
		s.saveSecret(name, issuer.Sign(fakeissuer.Claims{"sub": name, "email": name + "@example.com", "email_verified": true}))
	}
	safe := time.Now().Add(time.Millisecond)
	poll.Until(t, "the time of the theft", func() bool { return time.Since(safe) > time.Millisecond })
	do(0, "", "issuer rule set everyone --issuer ci --claim email=*@example.com --role root --token-file stolen")
	s.saveSecret("late", do(0, "", "token create --name late --role root --jwt-source file:thief"))

	offboard := "auth offboard stolen --jwt-source file:alice --keep-before " + safe.Format(time.RFC3339Nano)
	do(4, "(?s)lockout is incomplete.*rule:everyone.*log in again", offboard)
	do(0, "token:late +revoke", offboard+" --dry-run")
	do(0, "Ended: token:stolen\n", offboard+" --keep rule:everyone")
	do(0, "", "issuer rule rm everyone --jwt-source file:alice")
	do(0, "Ended: token:late\n", offboard)
	do(6, "", "put k v --token-file late")
}

// startWithLogin starts a cluster of one member, and logs in with a browser.
func (s *site) startWithLogin() *siteMachine {
	issuer := fakeissuer.Start()
	s.Cleanup(issuer.Close)
	n1, do := s.startAlone()
	do(0, "", "issuer set company --browser --audience concord "+issuer.URL)
	do(0, "", "issuer rule set dev --issuer company --claim groups=developers --role root")
	s.withBrowser("--sso", "--endpoints", n1.clients, "--tls-ca", filepath.Join(n1.home, "keys", "ca.pem"))
	return n1
}

func TestNoExportedLoginSurvivesTheLogout(t *testing.T) {
	s := newSite(t)
	n1 := s.startWithLogin()
	export := s.run(0, "", "", "profile", "export", "curl")
	s.saveSecret("exported", regexp.MustCompile(trust.TokenPrefix+`[^"\s]+`).FindString(export))
	n1.root(0, "", "put", "k", "v", "--token-file", "exported")
	s.withBrowser("--sso")
	s.run(0, "login of .* ended", "", "logout")
	n1.root(6, "", "put", "k", "v", "--token-file", "exported")
}

func TestLoginWithEndpointsUsesTheSavedAuthority(t *testing.T) {
	s := newSite(t)
	n1 := s.startWithLogin()
	s.withBrowser("--sso", "--endpoints", n1.clients)
	s.run(0, "", "", "put", "k", "v")
}

func TestQuotasDoNotSpellOutNames(t *testing.T) {
	s := newSite(t)
	_, do := s.startAlone()
	s.saveSecret("operator", do(0, "", "token create --role concord:cluster"))
	do(0, "", "put hid/PLANTED v")
	for _, prefix := range []string{"hid/PLA", "hid/PLB"} {
		do(6, "permission to read", "quota set --max-keys 5 --token-file operator "+prefix)
	}
	do(0, "", "quota set hid/P --max-keys 5")
	for _, command := range []string{"set hid/P --max-keys 6", "rm hid/P", "set hid/ --max-keys 5"} {
		do(0, "", "quota "+command+" --token-file operator")
	}
}
