package server_test

import (
	"bytes"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"strings"
	"testing"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/setup/invitation"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// browser is a client with cookies that follows no redirects.
type browser struct {
	t    *testing.T
	base string
	web  *http.Client
}

func newBrowser(t *testing.T, addr string) *browser {
	jar, _ := cookiejar.New(nil) // never fails
	transport := virtual.Transport()
	transport.DisableKeepAlives = true
	return &browser{t, "http://" + addr, &http.Client{
		Jar: jar, Transport: transport,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

// expect sends a request with header lines, and checks the status and a part of the body.
func (b *browser) expect(request, header, body string, status int, want string) *http.Response {
	b.t.Helper()
	method, target, _ := strings.Cut(request, " ")
	r, err := http.NewRequestWithContext(b.t.Context(), method, b.base+target, strings.NewReader(body))
	if err != nil {
		b.t.Fatal(err)
	}
	for line := range strings.SplitSeq(header, "\n") {
		if name, value, ok := strings.Cut(line, ": "); ok {
			r.Header.Set(name, value)
		}
	}
	resp, err := b.web.Do(r)
	if err != nil {
		b.t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	resp.Body = io.NopCloser(bytes.NewReader(text))
	if err != nil || resp.StatusCode != status || !strings.Contains(string(text), want) {
		b.t.Errorf("%s with %q: got %d %.500s (%v), want %d and %s", request, header, resp.StatusCode, text, err, status, want)
	}
	return resp
}

func TestConsoleFiles(t *testing.T) {
	t.Parallel()
	addrs, _ := start(t, kvtest.NewModel(kv.Limits{}), led(), server.Config{})
	b := newBrowser(t, addrs[0].String())
	b.expect("GET /ui/", "", "", 404, "")
	b.expect("GET /", "Accept: text/html", "", 200, "/readyz")

	addrs, _ = start(t, kvtest.NewModel(kv.Limits{}), led(), server.Config{
		HTTP: server.HTTPConfig{Console: true}, Clients: server.ClientLimits{Rate: 0.001, Burst: 2},
	})
	b = newBrowser(t, addrs[0].String())
	b.expect("GET /", "Accept: */*", "", 200, "/ui/")
	for _, request := range []string{"GET /", "GET /ui"} {
		if to := b.expect(request, "Accept: text/html", "", 302, "").Header.Get("Location"); to != "ui/" {
			t.Errorf("%s: got the location %q, want ui/", request, to)
		}
	}
	page := b.expect("GET /ui/", "", "", 200, "<title>Concord</title>")
	if policy := page.Header.Get("Content-Security-Policy"); !page.Uncompressed || !strings.Contains(policy, "default-src 'none'") {
		t.Errorf("got compression %v and the policy %q, want gzip and default-src 'none'", page.Uncompressed, policy)
	}
	b.expect("GET /ui/", "If-None-Match: "+page.Header.Get("ETag"), "", 304, "")
	b.expect("GET /ui/", "Accept-Encoding: gzip;q=0", "", 200, "<title>Concord</title>")
	b.expect("GET /ui/missing.js", "", "", 404, "")
	b.expect("POST /ui/", "", "", 405, "")
}

func TestConsoleWhileStarting(t *testing.T) {
	t.Parallel()
	for _, enabled := range []bool{false, true} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close() })
		t.Cleanup(server.NewStarting(server.Config{Listeners: []net.Listener{l}, HTTP: server.HTTPConfig{Console: enabled}}).Stop)
		b := newBrowser(t, l.Addr().String())
		b.expect("GET /", "Accept: */*", "", 503, "the member is starting")
		b.expect("GET /v1/cluster/status", "", "", 503, "the member does not serve requests yet") // the console recognizes this text
		if !enabled {
			b.expect("GET /ui/", "Accept: text/html", "", 503, "the member is starting")
			continue
		}
		b.expect("GET /", "Accept: text/html", "", 302, "")
		b.expect("GET /ui/", "", "", 200, "<title>Concord</title>")
	}
}

const withCookie = "Concord-Cookie: true"

// cheapHashes contains password hashes with the lowest cost, by password. Hashes with the default
// cost would slow down many tests.
var cheapHashes = map[string]string{
	"pw-root":  "$argon2id$v=19$m=8,t=1,p=1$c2FsdHNhbHQ$p9ImE4+hVcjqdRE+I26Q/w",
	"pw-alice": "$argon2id$v=19$m=8,t=1,p=1$c2FsdHNhbHQ$8ci8rSwf2rThIBM2yGyL6g",
	"secret":   "$argon2id$v=19$m=8,t=1,p=1$c2FsdHNhbHQ$+RsCrdHrAKGEJIDLM0Esow",
}

// startWithUsers starts a member that allows all origins. alice may read and write app/, and the
// returned token may read app/a.
func startWithUsers(t *testing.T) (node *concord.Node, b *browser, token string) {
	t.Helper()
	ctx := t.Context()
	node = concordtest.Start(t, 1).Node(0)
	must := func(_ kv.Header, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	addrs, _ := start(t, node, node, server.Config{HTTP: server.HTTPConfig{Origins: []string{"*"}}})
	b = newBrowser(t, addrs[0].String())
	for user, role := range map[string]string{"root": "root", "alice": "app"} {
		must(node.AddUser(ctx, kv.NewUser{Name: user, Hash: cheapHashes["pw-"+user]}))
		must(node.AddRole(ctx, role))
		must(node.GrantRole(ctx, user, role))
	}
	must(node.GrantPermission(ctx, "app", kv.Permission{Access: kv.ReadWriteAccess, Key: []byte("app/"), End: []byte("app0")}))
	token = kv.NewSecretToken()
	id, _ := kv.ParseSecretToken(token)
	_, h, err := node.CreateToken(ctx, kv.NewAccessToken{ID: id, Name: "ci", Permissions: []kv.Permission{{Key: []byte("app/a")}}})
	must(h, err)
	b.expect("GET /v1/auth/self", "", "", 200, `"auth_enabled":false`)
	must(node.EnableAuth(ctx))
	return node, b, token
}

func TestLoginPage(t *testing.T) {
	t.Parallel()
	node, _, _ := startWithUsers(t)
	for enabled, want := range map[bool]string{true: `{"cluster":"prod","passwords":true}`, false: `{"cluster":"","passwords":false}`} {
		addrs, _ := start(t, node, node, server.Config{HTTP: server.HTTPConfig{Console: enabled, ConsoleName: "prod"}})
		newBrowser(t, addrs[0].String()).expect("GET /v1/login", "", "", 200, want)
	}
}

func TestListWithoutInternalKeys(t *testing.T) {
	t.Parallel()
	_, b, _ := startWithUsers(t)
	b.expect("POST /v1/login", withCookie, `{"user":"root","password":"pw-root"}`, 200, "")
	for _, key := range []string{"_concord/a", "_concord/b", "a/jobs/0000000000000001-x-0", "a/jobs/mine", "b"} {
		b.expect("PUT /v1/keys/"+key, withCookie, "1", 201, "")
	}
	for _, search := range []string{"", "&where=raw==%221%22"} {
		for _, want := range []string{"[\n" + `{"key":"a/jobs/mine"`, `"hidden":3`, `"more":true,"next_page":"?hide-internal=true`} {
			b.expect("GET /v1/keys?hide-internal&limit=1"+search, withCookie, "", 200, want)
		}
	}
	b.expect("GET /v1/keys?hide-internal&delimiter=/", withCookie, "", 400, "cannot be combined")
}

func TestLoginCookie(t *testing.T) {
	t.Parallel()
	node, b, token := startWithUsers(t)
	const alice = `{"user":"alice","password":"pw-alice"}`
	b.expect("POST /v1/login", "", alice, 400, "Concord-Cookie")
	b.expect("POST /v1/login", withCookie, `{}`, 400, "either")
	b.expect("POST /v1/login", withCookie, `{"token":"unknown"}`, 401, "invalid auth token")
	cookie := b.expect("POST /v1/login", withCookie, alice, 200, `"alice"`).Cookies()[0]
	if !cookie.HttpOnly || cookie.SameSite != http.SameSiteStrictMode || cookie.Path != "" || cookie.Secure ||
		!strings.Contains(cookie.Name, node.Status().Cluster.String()) {
		t.Errorf("got the cookie %v, want HttpOnly, SameSite=Strict, no path, and the cluster ID in the name", cookie)
	}
	b.expect("GET /v1/auth/self", withCookie, "", 200, `"end":"app0"`)
	b.expect("PUT /v1/keys/app/a", withCookie, "1", 201, "")
	b.expect("PUT /v1/keys/other", withCookie, "1", 403, "")

	for _, request := range []string{"GET /v1/keys/app/a", "PUT /v1/keys/app/a", "GET /v1/watch?prefix=app/"} {
		b.expect(request, "", "", 401, "")
		b.expect(request, withCookie+"\nSec-Fetch-Site: same-site", "", 401, "")
		b.expect(request, withCookie+"\nOrigin: http://localhost:1", "", 401, "")
	}
	preflight := b.expect("OPTIONS /v1/keys/app/a", "Origin: http://localhost:1", "", 200, "")
	if allowed := preflight.Header.Get("Access-Control-Allow-Headers"); strings.Contains(strings.ToLower(allowed), "cookie") {
		t.Errorf("other sites may send the headers %q, want no Concord-Cookie", allowed)
	}

	b.expect("DELETE /v1/login", "", "", 400, "Concord-Cookie")
	b.expect("DELETE /v1/login", withCookie, "", 200, "")
	b.expect("GET /v1/auth/self", withCookie, "", 401, "user name is empty")
	b.expect("GET /v1/auth/self", "Authorization: "+cookie.Value, "", 401, "invalid auth token")

	b.expect("POST /v1/login", withCookie, `{"token":" `+token+`\n"}`, 200, `"token:ci"`)
	b.expect("GET /v1/auth/self", withCookie, "", 200, `"key":"app/a"`)
	b.expect("DELETE /v1/login", withCookie, "", 200, "")
	b.expect("GET /v1/keys/app/a", "Authorization: "+token, "", 200, "1")
	code := (&invitation.Login{Target: invitation.Target{Cluster: 1, Endpoints: []string{"n1:2379"}}, Token: token}).Encode()
	b.expect("POST /v1/login", withCookie, `{"token":"`+code[:len(code)-1]+`"}`, 400, "invalid login code")
	b.expect("POST /v1/login", withCookie, `{"token":"`+code+`"}`, 200, `"token:ci"`)
	if c := b.expect("POST /v1/login", withCookie+"\nOrigin: https://proxy.example", alice, 200, "").Cookies()[0]; !c.Secure {
		t.Errorf("got the cookie %v behind a proxy with TLS, want Secure", c)
	}
}

func TestDeleteOnlyListedKeysOfOneCluster(t *testing.T) {
	t.Parallel()
	node, b, token := startWithUsers(t)
	b.expect("GET /v1/keys/app/a", "Concord-Cluster: 1\nAuthorization: "+token, "", 409, "another cluster")
	b.expect("POST /v1/login", withCookie, `{"user":"alice","password":"pw-alice"}`, 200, "")
	here := withCookie + "\nConcord-Cluster: " + node.Status().Cluster.String()
	revision := func(r *http.Response) string { return strings.Trim(r.Header.Get("ETag"), `"`) }
	first := revision(b.expect("PUT /v1/keys/app/a", here, "1", 201, ""))
	second := revision(b.expect("PUT /v1/keys/app/b", here, "1", 201, ""))
	b.expect("PUT /v1/keys/app/a", here, "2", 200, "")
	b.expect("DELETE /v1/keys?prefix=app/", withCookie+"\nConcord-Cluster: 1", "", 409, "another cluster")
	b.expect("DELETE /v1/keys?key=app/a&listed-at="+first, here, "", 400, "needs")
	b.expect("DELETE /v1/keys?prefix=app/&listed-at="+first, here, "", 412, "created after revision "+first)
	b.expect("DELETE /v1/keys?prefix=app/&listed-at="+second, here, "", 200, `"deleted":2`)
	b.expect("DELETE /v1/keys?prefix=app/&listed-at=9223372036854775807", here, "", 200, `"deleted":0`)
}

func TestUsersLeasesAndAlarms(t *testing.T) {
	t.Parallel()
	node, b, _ := startWithUsers(t)
	b.expect("POST /v1/login", withCookie, `{"user":"root","password":"pw-root"}`, 200, "")
	b.expect("GET /v1/auth/users", withCookie, "", 200, `"alice"`)
	b.expect("GET /v1/auth/roles", withCookie, "", 200, `"app0"`)
	b.expect("GET /v1/auth/readers?key=app/a", withCookie, "", 200, `"ci"`)
	b.expect("GET /v1/auth/readers?key=app/b", withCookie, "", 200, `"alice"`)
	b.expect("GET /v1/auth/readers", withCookie, "", 400, "")

	for id := range kv.LeaseID(202) {
		if _, err := node.Grant(t.Context(), kv.Grant{ID: id + 1, TTL: kv.MaxTTL}); err != nil {
			t.Fatal(err)
		}
	}
	b.expect("PUT /v1/keys/leased?lease=ca", withCookie, "", 201, "")
	b.expect("GET /v1/leases", withCookie, "", 200, `"next":"00000000000000c8"`)
	b.expect("GET /v1/leases?start-after=c8", withCookie, "", 200, `"leased"`)
	b.expect("PUT /v1/keys/_concord/a?lease=c9", withCookie, "", 201, "")
	b.expect("PUT /v1/keys/_concord/b?lease=ca", withCookie, "", 201, "")
	for text, want := range map[string]string{"0C9": `"internal":true}]`, "EASED": `{"key":"leased"}]}]`, "other": `"leases":[]`} {
		b.expect("GET /v1/leases?start-after=c8&contains="+text, withCookie, "", 200, want)
	}
	b.expect("DELETE /v1/leases/ca", withCookie, "", 200, "")
	b.expect("DELETE /v1/leases/ca", withCookie, "", 404, "")
	b.expect("GET /v1/keys/leased", withCookie, "", 404, "")

	member := node.Status().Member
	if _, err := node.SetAlarm(t.Context(), kv.Alarm{Member: member, Type: kv.AlarmNoSpace}, true); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"true", "false"} {
		b.expect("POST /v1/cluster/clear-alarm", withCookie, `{"member":"`+member.String()+`","type":"NOSPACE"}`, 200, want)
	}
	b.expect("GET /v1/cluster/samples", withCookie, "", 200, "resident_bytes")
}
