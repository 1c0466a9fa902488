package client_test

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/fakeissuer"
	"github.com/concord-kv/concord/test/harness/poll"
)

type claims = fakeissuer.Claims

// trusting is a member with the issuer ci, whose rule web grants the role app.
type trusting struct {
	*testing.T
	node   *concord.Node
	addr   string
	issuer *fakeissuer.Issuer
	root   *client.Client
}

func newTrusting(t *testing.T) *trusting {
	f := &trusting{T: t, issuer: fakeissuer.Start()}
	t.Cleanup(f.issuer.Close)
	f.node, f.addr = withUsers(t, jwtConfig(t))
	f.root = f.open(client.Config{User: "root", Password: "secret"})
	f.ok(f.root.SetIssuer(t.Context(), "ci", client.IssuerSettings{URL: f.issuer.URL, Audience: "concord"}))
	f.ok(f.setRule(f.root, "web", "app", 0))
	return f
}

func (f *trusting) ok(_ any, err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *trusting) open(cfg client.Config) *client.Client {
	cfg.Endpoints, cfg.ClusterID, cfg.Timeout = []string{f.addr}, f.node.Status().Cluster, cmp.Or(cfg.Timeout, time.Minute)
	return open(f.T, cfg)
}

func (f *trusting) setRule(c *client.Client, name, role string, ttl time.Duration) (client.Issuers, error) {
	return c.SetIssuerRule(f.Context(), name, client.RuleSettings{
		Issuer: "ci", Claims: []string{"sub=web"}, Roles: []string{role}, TTLMillis: ttl.Milliseconds(),
	})
}

func (f *trusting) exchange(jwt, token string) (l wire.ExternalLogin, err error) {
	err = f.root.CallHTTP(f.Context(), http.MethodPost, wire.ExchangeJWT.Path, wire.JWTLogin{JWT: jwt, Token: token}, &l)
	return l, err
}

func (f *trusting) logins(rule string) int {
	all, err := f.root.Issuers(f.Context())
	f.ok(nil, err)
	return all.Rules[slices.IndexFunc(all.Rules, func(r client.IssuerRule) bool { return r.Name == rule })].Logins
}

// watch returns a function that waits for the next event of the key a. The watch is running when
// watch returns.
func (f *trusting) watch(c *client.Client) func() error {
	put, err := kv.Put(f.Context(), c, "a", "")
	f.ok(nil, err)
	pull, stop := iter.Pull2(c.Watch(f.Context(), kv.WatchRequest{Key: []byte("a"), Start: put.Revision}))
	f.Cleanup(stop)
	next := func() error {
		for {
			if batch, err, ok := pull(); err != nil || !ok || len(batch.Events) > 0 {
				return err
			}
		}
	}
	f.ok(nil, next())
	return next
}

func TestWrongJWTsAreRefused(t *testing.T) {
	t.Parallel()
	f, other := newTrusting(t), fakeissuer.Start()
	defer other.Close()
	sign, parts := f.issuer.Sign, strings.Split(f.issuer.Sign(nil), ".")
	header := func(alg string) string {
		return base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"`+alg+`"}`)) + "."
	}
	for jwt, want := range map[string]string{
		other.Sign(nil):                                "no issuer",
		sign(claims{"aud": []string{"a", "b"}}):        "audience",
		sign(claims{"exp": time.Now().Unix() - 90}):    "expired",
		sign(claims{"nbf": time.Now().Unix() + 900}):   "not valid yet",
		sign(claims{"exp": nil}):                       "lacks",
		sign(claims{"sub": nil}):                       "lacks",
		sign(claims{"sub": "web2"}):                    "no rule",
		sign(claims{"a": strings.Repeat("a", 32<<10)}): "limit",
		header("none") + parts[1] + ".":                "algorithm",
		header("HS256") + parts[1] + "." + parts[2]:    "algorithm",
		other.Sign(claims{"iss": f.issuer.URL}):        "signature",
		parts[0] + "." + parts[1]:                      "not a complete",
	} {
		_, err := f.exchange(jwt, "")
		if !errors.Is(err, kv.ErrLoginRefused) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want a refusal with %q", err, want)
		}
		if got, err := f.root.CanJWT(t.Context(), jwt, kv.Permission{Key: []byte("a")}); got.Allowed || !strings.Contains(got.Refused, want) {
			t.Errorf("explained %+v, %v, want %q", got, err, want)
		}
	}
	if other.KeyRequests.Load() > 0 {
		t.Error("the member has contacted an unknown issuer")
	}
	f.ok(kv.Put(t.Context(), f.open(client.Config{User: "any", Password: sign(nil)}), "a", ""))
}

func TestWrongBrowserLoginsAreRefused(t *testing.T) {
	t.Parallel()
	f := newTrusting(t)
	f.ok(f.root.SetIssuer(t.Context(), "ci", client.IssuerSettings{URL: f.issuer.URL, Audience: "concord", Browser: true}))
	for wrong, want := range map[string]string{"": "<nil>", "state": "state", "nonce": "nonce", "iss": "another issuer", "azp": "another client", "aud": "audience"} {
		_, err := f.root.BrowserLogin(t.Context(), "", "http://127.0.0.1/", func(address, state string) (string, error) {
			request, err := url.Parse(address)
			c, response := claims{"nonce": request.Query().Get("nonce")}, url.Values{"state": {state}}
			c[wrong], response[wrong] = "wrong", []string{"wrong"}
			response.Set("code", f.issuer.Sign(c))
			return response.Encode(), err
		})
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("wrong %q: got %v, want %q", wrong, err, want)
		}
	}
	_, err := f.exchange(f.issuer.Sign(nil), "")
	wantErr(t, "an ID token without a browser", err, kv.ErrLoginRefused)
}

func TestIssuerOutageAndNewKey(t *testing.T) {
	t.Parallel()
	f, began := newTrusting(t), time.Now()
	old := f.issuer.Sign(nil)
	f.issuer.Down.Store(true)
	f.ok(f.exchange(old, ""))
	expired := f.issuer.Sign(claims{"exp": 1})
	f.issuer.ReplaceKey()
	for _, jwt := range []string{expired, f.issuer.Sign(nil)} {
		if _, err := f.exchange(jwt, ""); kv.CodeOf(err) != kv.Unavailable {
			t.Errorf("during the outage: %v", err)
		}
	}
	f.issuer.Down.Store(false)
	f.ok(f.exchange(f.issuer.Sign(nil), ""))
	var group sync.WaitGroup
	for range 50 {
		group.Go(func() {
			_, err := f.exchange(old, "")
			wantErr(t, "the withdrawn key", err, kv.ErrLoginRefused)
		})
	}
	group.Wait()
	if n := f.issuer.KeyRequests.Load(); n > 2+int64(time.Since(began).Seconds()) {
		t.Errorf("%d requests for keys in %v", n, time.Since(began))
	}
}

func TestJWTSourceRenewsUntilTheRuleEnds(t *testing.T) {
	f, ctx := newTrusting(t), t.Context()
	t.Setenv("ACTIONS_ID_TOKEN_REQUEST_URL", f.issuer.URL+"/github?api-version=2.0")
	t.Setenv("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "runner")
	f.ok(f.setRule(f.root, "web", "app", 3*time.Second))
	next := f.watch(f.open(client.Config{JWTSource: "github:concord"}))
	f.ok(f.setRule(f.root, "later", "app", 0))
	poll.Until(t, "a renewal", func() bool { return f.logins("later") > 0 })
	f.ok(f.root.DeleteIssuerRule(ctx, "web"))
	f.ok(f.node.Put(ctx, "a", ""))
	f.ok(nil, next())
	f.ok(f.root.DeleteIssuerRule(ctx, "later"))
	wantErr(t, "the watch", next(), kv.ErrLoginRefused)

	f.issuer.Down.Store(true)
	if _, err := kv.Put(ctx, f.open(client.Config{JWTSource: "github:concord", Timeout: 200 * time.Millisecond}), "a", ""); kv.CodeOf(err) != kv.Unavailable {
		t.Errorf("without GitHub: %v", err)
	}
}

func TestExternalLoginEnds(t *testing.T) {
	t.Parallel()
	f, ctx := newTrusting(t), t.Context()
	jwt := f.issuer.Sign(nil)
	first, err := f.exchange(jwt, "")
	f.ok(nil, err)
	renews := func(jwt string) bool {
		l, err := f.exchange(jwt, first.Token)
		f.ok(nil, err)
		return l.Token == first.Token
	}
	next := f.watch(f.open(client.Config{Token: first.Token}))
	f.ok(f.setRule(f.root, "short", "app", 2*time.Second))
	if renews(f.issuer.Sign(claims{"job_id": 5})) || !renews(jwt) {
		t.Error("only the same identity must extend a token")
	}
	poll.Until(t, "the deletion of the logins", func() bool { return f.logins("web") == 0 })
	f.ok(f.node.Put(ctx, "a", ""))
	wantErr(t, "the watch", next(), kv.ErrInvalidAuthToken)
	if renews(jwt) {
		t.Error("an expired token has returned")
	}
}

func TestRulesOfAnAdministrator(t *testing.T) {
	t.Parallel()
	f, ctx := newTrusting(t), t.Context()
	f.ok(f.setRule(f.root, "web", kv.AuthAdminRole, 0))
	l, err := f.exchange(f.issuer.Sign(claims{"email": "Ann@example.com"}), "")
	f.ok(nil, err)
	ann := f.open(client.Config{Token: l.Token})
	f.ok(f.setRule(f.root, "admins", "root", 0))
	denied := func(_ any, err error) {
		t.Helper()
		wantErr(t, "the change", err, kv.ErrPermissionDenied)
	}
	denied(f.setRule(ann, "web", "root", 0))
	denied(f.setRule(ann, "admins", "app", 0))
	denied(ann.DeleteIssuerRule(ctx, "admins"))
	denied(ann.DeleteIssuer(ctx, "ci"))
	denied(ann.SetIssuer(ctx, "own", client.IssuerSettings{URL: f.issuer.URL, Audience: "a"}))
	f.ok(f.setRule(ann, "own", "app", 0))
	f.ok(f.setRule(ann, "web", kv.AuthAdminRole, 2*time.Hour)) // this grants nothing, so the rule remains
	for _, who := range []string{"oidc:ci:web eu", "oidc:ci:wbe"} {
		steps, err := f.root.Offboard(ctx, client.OffboardRequest{Who: who})
		if err != nil || slices.ContainsFunc(steps, func(s client.OffboardingStep) bool { return s.Action != "unknown" }) {
			t.Errorf("%s selects %+v, %v", who, steps, err)
		}
	}
	renamed := f.issuer.Sign(claims{"email": "Anna@example.com", "iat": time.Now().Unix()})
	f.ok(f.exchange(renamed, ""))
	f.ok(f.root.Offboard(ctx, client.OffboardRequest{Who: "anna@example.com"}))
	_, err = f.exchange(renamed, "")
	wantErr(t, "a JWT from before the offboarding", err, kv.ErrLoginRefused)
	_, err = ann.Issuers(ctx)
	wantErr(t, "after the offboarding", err, kv.ErrInvalidAuthToken)
	if all, err := f.root.Issuers(ctx); len(all.Rules) != 2 {
		t.Errorf("rules %+v, %v, want admins and web", all.Rules, err)
	}
}

// browserLogin logs in at the issuer ci, which must be for browsers.
func (f *trusting) browserLogin(c claims) (client.ExternalLogin, error) {
	return f.root.BrowserLogin(f.Context(), "", "http://127.0.0.1/", func(address, state string) (string, error) {
		request, err := url.Parse(address)
		c["nonce"] = request.Query().Get("nonce")
		return url.Values{"state": {state}, "code": {f.issuer.Sign(c)}}.Encode(), err
	})
}

func TestClaimsOfPeople(t *testing.T) {
	t.Parallel()
	f := newTrusting(t)
	f.ok(f.root.SetIssuer(t.Context(), "ci", client.IssuerSettings{URL: f.issuer.URL, Audience: "concord", Browser: true}))
	f.ok(f.root.SetIssuerRule(t.Context(), "staff", client.RuleSettings{Issuer: "ci", Claims: []string{"email=*@b.c"}, Roles: []string{"app"}}))
	for want, c := range map[string]claims{
		"oidc:ci:guest <a@b.c>":            {"sub": "guest", "email": "a@b.c", "xms_edov": true},
		"oidc:ci:text <a@b.c>":             {"sub": "text", "email": "a@b.c", "xms_edov": "1"},
		"oidc:ci:number <a@b.c>":           {"sub": "number", "email": "a@b.c", "xms_edov": 1},
		"email is missing or not verified": {"sub": "guest", "email": "a@b.c", "xms_edov": false},
		"oidc:ci:web (unverified a@b.c)":   {"email": "a@b.c", "email_verified": false},
		"oidc:ci:web (unverified ann)":     {"preferred_username": "ann"},
		"does not read the UserInfo":       {"sub": "guest"},
	} {
		if l, err := f.browserLogin(c); !strings.Contains(fmt.Sprint(l.Name, err), want) {
			t.Errorf("%v: logged in as %q, %v; want %q", c, l.Name, err, want)
		}
	}
}

func TestOneLoginEnds(t *testing.T) {
	t.Parallel()
	f, ctx := newTrusting(t), t.Context()
	logIn := func() (string, *client.Client) {
		l, err := f.exchange(f.issuer.Sign(nil), "")
		f.ok(nil, err)
		return l.Token, f.open(client.Config{Token: l.Token})
	}
	first, firstClient := logIn()
	second, secondClient := logIn()
	f.ok(kv.Put(ctx, f.open(client.Config{User: "token", Password: first}), "a", "")) // as etcdctl sends it
	next := f.watch(firstClient)
	_, err := secondClient.EndIssuerLogin(ctx, first)
	wantErr(t, "the login of another caller", err, kv.ErrPermissionDenied)

	f.ok(firstClient.EndIssuerLogin(ctx, first))
	f.ok(kv.Put(ctx, secondClient, "a", ""))
	wantErr(t, "the watch", next(), kv.ErrInvalidAuthToken)
	_, err = kv.Put(ctx, f.open(client.Config{User: "token", Password: first}), "a", "")
	wantErr(t, "the ended login as a password", err, kv.ErrAuthFailed)
	_, err = f.root.EndIssuerLogin(ctx, first)
	wantErr(t, "a second end", err, kv.ErrTokenNotFound)

	f.ok(f.setRule(f.root, "web", kv.AuthAdminRole, 0))
	f.ok(f.setRule(f.root, "admins", kv.RootName, 0))
	admin, _ := logIn()
	_, err = secondClient.EndIssuerLogin(ctx, admin)
	wantErr(t, "a login with the role root", err, kv.ErrPermissionDenied)
	f.ok(f.root.EndIssuerLogin(ctx, second))
	if all, err := f.root.IssuerLogins(ctx, "oidc:ci:web"); len(all.Logins) != 1 || len(all.Logins[0].Rules) != 2 {
		t.Errorf("logins %+v, %v; want only that of the administrator", all, err)
	}
}
