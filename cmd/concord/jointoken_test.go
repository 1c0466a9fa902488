package main

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/setup"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/setup/invitation"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/loopback"
	"github.com/concord-kv/concord/test/harness/need"
)

// tokenSite is a member for tests of join tokens.
type tokenSite struct {
	*siteMachine
	admin    *client.Client
	template invitation.Token
}

func newTokenSite(t *testing.T) *tokenSite {
	s := &tokenSite{siteMachine: newSite(t).machine("n1")}
	s.start(s.initArgs()).await("Started n1")
	cfg, err := client.LoadProfile(s.home)
	s.check(err)
	s.admin, err = client.New(cfg)
	s.check(err)
	t.Cleanup(func() { s.check(s.admin.Close()) })
	s.template, err = invitation.ParseToken(s.root(0, "", "cluster", "invite"))
	s.check(err)
	return s
}

// token returns a token whose entries have a role. change can modify the token before they are
// created.
func (s *tokenSite) token(uses int, role string, change func(*invitation.Token)) *invitation.Token {
	token := invitation.NewToken(s.template.Target, s.template.PeerAddrs, s.template.Expires, uses)
	if change != nil {
		change(&token)
	}
	for _, id := range token.Entries() {
		_, _, err := s.admin.CreateToken(s.Context(), kv.NewAccessToken{ID: id, Roles: []string{role}, TTL: time.Hour})
		s.check(err)
	}
	return &token
}

func (s *tokenSite) join(token *invitation.Token) error {
	return s.joinAs(token, "new")
}

func (s *tokenSite) joinAs(token *invitation.Token, name string, peerAddrs ...string) error {
	joiner := setup.Joiner{Name: name, RootToken: kv.NewSecretToken(), PeerAddrs: func(string) []string { return peerAddrs }}
	r, err := joiner.Join(s.Context(), token)
	if err == nil && (r.Secrets == "" || r.AuthorityKey == "") {
		return errors.New("the response contains no keys")
	}
	return err
}

func (s *tokenSite) rejects(what string, err error, pattern string) {
	s.Helper()
	if text := fmt.Sprint(err, "; ", kv.NextStep(err)); err == nil || !regexp.MustCompile(pattern).MatchString(text) {
		s.Errorf("%s: got %s; want an error that matches %q", what, text, pattern)
	}
}

// mock starts a server with a certificate of the authority in dir, followed by the member's
// authority. It returns its address and the number of its requests.
func (s *tokenSite) mock(dir string, handle http.HandlerFunc) (string, *atomic.Int32) {
	source, err := certs.Open(certs.Files{Authority: dir, Hosts: func() []string { return nil }}, nil)
	s.check(err)
	cfg, err := source.Server()
	s.check(err)
	cert, err := cfg.GetCertificate(nil)
	s.check(err)
	authorities, err := certs.ParseCertificates(s.read(s.home, "keys", "ca.pem"))
	s.check(err)
	cert.Certificate = append(cert.Certificate, authorities[0].Raw)
	requests := new(atomic.Int32)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		handle(w, r)
	}))
	server.TLS, server.Config.ErrorLog = &tls.Config{Certificates: []tls.Certificate{*cert}}, log.New(io.Discard, "", 0)
	server.StartTLS()
	s.Cleanup(server.Close)
	return server.Listener.Addr().String(), requests
}

func TestJoinTokenIsRejected(t *testing.T) {
	need.Long(t)
	s := newTokenSite(t)
	valid := s.token(1, kv.RootName, nil)
	text := valid.Encode()
	s.machine("n2").failToJoin(2, "incomplete or was changed.*Copy the complete token", text[:len(text)-5])
	altered := *valid
	altered.Expires = altered.Expires.Add(time.Hour)
	s.rejects("altered", s.join(&altered), "used up or was revoked.*invite")
	expired := s.token(1, kv.RootName, func(t *invitation.Token) { t.Expires = time.Now().Add(-time.Minute) })
	s.rejects("expired by the wall clock", s.join(expired), "expired at.*invite")
	before := time.Now()
	short, err := invitation.ParseToken(s.root(0, "", "cluster", "invite", "--ttl", "1s"))
	if err != nil || short.Expires.After(time.Now().Add(time.Second)) || short.Expires.Before(before.Add(999*time.Millisecond)) {
		t.Errorf("a token with --ttl 1s from %v expires at %v: %v", before, short.Expires, err)
	}
	s.rejects("entry without the role root", s.join(s.token(1, kv.AuthAdminRole, nil)), "used up or was revoked")
	revoked := s.token(2, kv.RootName, nil)
	s.run(0, "had 2 of 2 uses left", revoked.Encode(), "token", "revoke", "-", "--profile", s.home)
	s.rejects("revoked", s.join(revoked), "used up or was revoked")
	s.machine("n2").failToJoin(6, "was revoked.*cluster invite", revoked.Encode())
	s.root(6, "", "cluster", "invite", "--token", s.root(0, "", "token", "create", "--role", kv.AuthAdminRole))

	web := &http.Client{Transport: &http.Transport{TLSClientConfig: certs.Pin(valid.Pin).Client()}}
	defer web.CloseIdleConnections()
	request := func(method, path, bearer, body string) string {
		r, err := http.NewRequestWithContext(t.Context(), method, "https://"+s.clients+path, strings.NewReader(body))
		s.check(err)
		r.Header.Set("Authorization", "Bearer "+bearer)
		response, err := web.Do(r)
		s.check(err)
		answer, err := io.ReadAll(response.Body)
		s.check(errors.Join(err, response.Body.Close()))
		return response.Status + " " + string(answer)
	}
	join := func(token string, now time.Time) string {
		body := fmt.Sprintf(`{"token":%q,"name":"n2","unix_time":%d,"root_token_sha256":%q}`, token, now.Unix(), strings.Repeat("1", 64))
		return request(http.MethodPost, wire.Join.Path, "", body)
	}
	for want, got := range map[string]string{
		"^401 .*60 characters":                request(http.MethodGet, "/v1/auth/tokens", text, ""),
		"^401 .*invalid auth token":           request(http.MethodGet, "/v1/auth/tokens", text+"/1", ""),
		"^413 ":                               join(strings.Repeat("a", 5000), time.Now()),
		"^400 .*more than 1000":               join(text+strings.Repeat("a", 1000), time.Now()),
		"a clock is wrong.*correct the clock": join(text, time.Now().Add(2*time.Hour)),
	} {
		if !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("got %s; want a response that matches %q", got, want)
		}
	}
	if err := s.join(valid); err != nil {
		t.Errorf("a rejected request has consumed the token: %v", err)
	}
}

func TestJoinRace(t *testing.T) {
	need.Long(t)
	s := newTokenSite(t)
	for range 5 {
		token := s.token(2, kv.RootName, nil)
		var machines sync.WaitGroup
		var joined atomic.Int32
		for range 3 {
			machines.Go(func() {
				if err := s.join(token); err == nil {
					joined.Add(1)
				} else {
					s.rejects("third machine", err, "used up")
				}
			})
		}
		machines.Wait()
		if joined.Load() != 2 {
			t.Fatalf("%d machines have received the keys, want 2", joined.Load())
		}
	}
}

func TestJoinWithSameName(t *testing.T) {
	s := newTokenSite(t)
	token := s.token(4, kv.RootName, nil)
	var machines sync.WaitGroup
	winners := make(chan string, 3)
	for range cap(winners) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		s.check(err)
		defer l.Close()
		machines.Go(func() {
			if err := s.joinAs(token, "twin", l.Addr().String()); err == nil {
				winners <- l.Addr().String()
			} else {
				s.rejects("second machine", err, "another machine has received the name twin.*--name")
			}
		})
	}
	machines.Wait()
	if len(winners) != 1 {
		t.Fatalf("%d machines have received the same name, want 1", len(winners))
	}
	closed := loopback.For(t)
	s.rejects("closed peer port", s.joinAs(token, "other", closed), "not used.*cannot connect to the new machine.*"+closed+".*--peer-addr")
	s.rejects("address of a member", s.joinAs(token, "other", s.peers), "n1 already has the peer address "+s.peers+".*--peer-addr")
	s.check(s.joinAs(token, "twin", <-winners)) // the same machine, after a lost response
	s.run(0, "had 2 of 4 uses left", token.Encode(), "token", "revoke", "-", "--profile", s.home)
}

func TestJoinAddresses(t *testing.T) {
	s := newTokenSite(t)
	_, err := certs.NewAuthority(filepath.Join(s.dir, "foreign"), "prod authority", time.Hour)
	s.check(err)
	closed := loopback.For(t)
	foreign, received := s.mock(filepath.Join(s.dir, "foreign"), http.NotFound)
	refusing, asked := s.mock(filepath.Join(s.home, "keys"), func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `{"code":"failed_precondition","message":"cannot read its keys","next":"read the log"}`, http.StatusConflict)
	})
	silent, _ := s.mock(filepath.Join(s.home, "keys"), func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	at := func(addrs ...string) *invitation.Token {
		return s.token(1, kv.RootName, func(t *invitation.Token) { t.Endpoints = addrs })
	}
	if err := s.join(at(closed, foreign, refusing, s.clients)); err != nil || asked.Load() != 1 {
		t.Errorf("the last address is a member: %v, after %d requests to the refusing member", err, asked.Load())
	}
	s.rejects("foreign chain", s.join(at(foreign)), "not used.*no certificate of the expected authority.*invite")
	if received.Load() != 0 {
		t.Errorf("a server with a foreign chain has received %d requests", received.Load())
	}
	s.rejects("refusing member", s.join(at(refusing)), "not used.*cannot read its keys.*read the log")
	s.rejects("closed client port", s.join(at(closed)), "not used.*"+closed+".*refused.*TCP ports")
	s.rejects("lost response", s.join(at(silent, s.clients)), "no keys have arrived.*cluster invite")
	s.machine("n2").failToJoin(5, "peer port.*not used.*"+closed+".*firewall",
		s.token(1, kv.RootName, func(t *invitation.Token) { t.PeerAddrs = []string{closed} }).Encode())
}

// The request does not come from 'concord join', which would compare the authorities itself.
func TestJoinTokenEndsWithItsAuthority(t *testing.T) {
	s := newTokenSite(t)
	next, err := certs.NewKeys("second authority", time.Hour)
	s.check(err)
	both := s.read(s.home, "keys", "ca.pem") + next.Authorities
	token := s.token(2, kv.RootName, nil)
	s.check(os.WriteFile(filepath.Join(s.home, "keys", "ca.pem"), []byte(both), 0o600))
	s.check(s.join(token)) // the first authority still signs
	s.root(0, "", "login", "--refresh")
	s.check(os.WriteFile(filepath.Join(s.home, "keys", "ca.key"), []byte(next.Key), 0o600))

	cfg, err := client.LoadProfile(s.home)
	s.check(err)
	c, err := client.New(client.Config{Endpoints: cfg.Endpoints, LoadTLS: cfg.LoadTLS})
	s.check(err)
	defer c.Close()
	join := func(text string) error {
		request := wire.JoinRequest{Token: text, Name: "n2", Time: time.Now().Unix(), RootToken: strings.Repeat("1", 64)}
		return c.CallHTTP(t.Context(), wire.Join.Method, wire.Join.Path, &request, new(wire.JoinResponse))
	}
	s.rejects("earlier token", join(token.Encode()), "authority that was replaced.*invite")
	authority, err := next.Authority()
	s.check(err)
	token.Pin = authority.Pin()
	s.rejects("earlier token with the new pin", join(token.Encode()), "used up or was revoked")
	s.check(join(s.root(0, "", "cluster", "invite")))
}
