package client_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
)

// tokenTest contains a member with users, and a client of the user root.
type tokenTest struct {
	*testing.T
	node *concord.Node
	addr string
	root *client.Client
}

func newTokenTest(t *testing.T) *tokenTest {
	node, addr := withUsers(t, server.AuthConfig{})
	return &tokenTest{t, node, addr, open(t, client.Config{Endpoints: []string{addr}, User: "root", Password: "secret", Timeout: time.Minute})}
}

// create creates an access token and returns a client that uses it.
func (k *tokenTest) create(n kv.NewAccessToken) (*client.Client, kv.AccessToken) {
	k.Helper()
	secret := kv.NewSecretToken()
	var err error
	if n.ID, err = kv.ParseSecretToken(secret); err != nil {
		k.Fatal(err)
	}
	made, h, err := k.root.CreateToken(k.Context(), n)
	if err != nil || made.ID != n.ID || made.Created != h.Time || h.Time == 0 || h.Revision == 0 {
		k.Fatalf("created %+v with the header %+v, %v", made, h, err)
	}
	return open(k, client.Config{Endpoints: []string{k.addr}, Token: secret, Timeout: time.Minute}), made
}

// equalFields compares all fields. It treats a nil slice as equal to an empty one.
func equalFields(a, b any) bool { return fmt.Sprintf("%+v", a) == fmt.Sprintf("%+v", b) }

// The client must return the same access tokens as the member itself.
func TestAccessTokens(t *testing.T) {
	t.Parallel()
	k, ctx := newTokenTest(t), t.Context()
	every := []kv.Permission{
		{Access: kv.ReadAccess, Key: []byte{0}, End: []byte{0}}, {Access: kv.ReadWriteAccess, Key: []byte("a/"), End: []byte("a0")},
		{Access: kv.WriteAccess, Key: []byte("k")}, {Access: kv.ReadAccess, Key: []byte{0xff, 0}, End: []byte{0xff, 0xfe}},
	}
	app, made := k.create(kv.NewAccessToken{Name: "web", Roles: []string{"app"}, Permissions: every, TTL: time.Hour})
	if made.Expires != made.Created.Add(time.Hour) || made.Name != "web" || !slices.Equal(made.Roles, []string{"app"}) || !equalFields(made.Permissions, every) {
		t.Errorf("created %+v, want the requested fields", made)
	}
	_, bare := k.create(kv.NewAccessToken{Permissions: every[2:3], TTL: time.Nanosecond + 2*time.Hour}) // rounded up to milliseconds
	if bare.Expires != bare.Created.Add(2*time.Hour+time.Millisecond) {
		t.Errorf("token %v has a TTL of %v, want 2h0m0.001s", bare.ID, bare.Expires.Sub(bare.Created))
	}
	if _, err := kv.Put(ctx, app, "a/1", "x"); err != nil {
		t.Fatal(err)
	}
	want, _, err := k.node.AccessTokens(ctx)
	if err != nil {
		t.Fatal(err)
	}
	got, h, err := k.root.AccessTokens(ctx)
	for i := range got {
		if !got[i].LastUsed.Equal(want[i].LastUsed) || (got[i].LastUsed.IsZero()) != (got[i].Name == "") {
			t.Errorf("token %s was last used at %v, want %v", got[i].Name, got[i].LastUsed, want[i].LastUsed)
		}
		got[i].LastUsed = want[i].LastUsed
	}
	if err != nil || h.Time < made.Created || len(got) != 2 || !equalFields(got, want) {
		t.Errorf("got %+v with the header %+v, %v\nwant %+v", got, h, err, want)
	}
	if h, err := k.root.RevokeAccessToken(ctx, made.ID); err != nil || h.Time == 0 {
		t.Errorf("revoke: header %+v, %v", h, err)
	}
	_, err = app.Range(ctx, kv.Range{Key: []byte("a")})
	wantErr(t, "read with a revoked token", err, kv.ErrInvalidAuthToken)
	_, _, err = app.AccessTokens(ctx)
	wantErr(t, "list with a revoked token", err, kv.ErrInvalidAuthToken)
}

// A watch without events outlives any number of tokens, and a call gets the permissions of a new
// token.
func TestLoadToken(t *testing.T) {
	t.Parallel()
	k, ctx := newTokenTest(t), t.Context()
	var current atomic.Value
	replace := func(key string) kv.TokenID {
		secret := kv.NewSecretToken()
		id, _ := kv.ParseSecretToken(secret)
		permissions := []kv.Permission{{Access: kv.ReadAccess, Key: []byte(key)}}
		if _, _, err := k.root.CreateToken(ctx, kv.NewAccessToken{ID: id, Permissions: permissions}); err != nil {
			t.Fatal(err)
		}
		current.Store(secret)
		return id
	}
	replace("other")
	load := func() string { return current.Load().(string) }
	c := open(t, client.Config{Endpoints: []string{k.addr}, Token: load(), LoadToken: load, Timeout: time.Minute})
	_, err := c.Range(ctx, kv.Range{Key: []byte("k")})
	wantErr(t, "read with the first token", err, kv.ErrPermissionDenied)
	id, replaced := replace("k"), 0
	for _, err := range c.Watch(ctx, kv.WatchRequest{Key: []byte("k"), Progress: 10 * time.Millisecond}) {
		if err != nil {
			t.Fatalf("after %d tokens: %v", replaced, err)
		}
		replaced++
		if replaced == 20 {
			break
		}
		old := id
		id = replace("k")
		if _, err := k.root.RevokeAccessToken(ctx, old); err != nil {
			t.Fatal(err)
		}
	}
}

// Errors over the network must be the same as those of an embedded store, and callers
// without the right must be rejected.
func TestAccessTokenErrors(t *testing.T) {
	t.Parallel()
	k, ctx := newTokenTest(t), t.Context()
	plain, made := k.create(kv.NewAccessToken{Name: "plain", Roles: []string{"app"}})
	manager, _ := k.create(kv.NewAccessToken{Name: "manager", Roles: []string{kv.AuthAdminRole}})
	fresh, err := kv.ParseSecretToken(kv.NewSecretToken())
	if err != nil {
		t.Fatal(err)
	}
	nobody := open(t, client.Config{Endpoints: []string{k.addr}})
	alice := open(t, client.Config{Endpoints: []string{k.addr}, User: "alice", Password: "pass", Timeout: time.Minute})
	unknown := open(t, client.Config{Endpoints: []string{k.addr}, Token: kv.NewSecretToken()})
	wrong := open(t, client.Config{Endpoints: []string{k.addr}, User: "alice", Password: "x", Timeout: time.Minute})
	for _, who := range []struct {
		name string
		c    *client.Client
		want error
	}{
		{"no credentials", nobody, kv.ErrUserEmpty}, {"alice", alice, kv.ErrPermissionDenied}, {"token without the right", plain, kv.ErrPermissionDenied},
		{"unknown token", unknown, kv.ErrInvalidAuthToken}, {"wrong password", wrong, kv.ErrAuthFailed},
	} {
		_, _, err := who.c.CreateToken(ctx, kv.NewAccessToken{ID: fresh, Name: "x"})
		wantErr(t, who.name+": create a token", err, who.want)
		_, err = who.c.RevokeAccessToken(ctx, made.ID)
		if who.c == plain && errors.Is(err, kv.ErrPermissionDenied) || who.c != plain {
			wantErr(t, who.name+": revoke a token", err, who.want)
		}
		if list, _, err := who.c.AccessTokens(ctx); who.c == plain {
			if err != nil || len(list) != 1 || list[0].ID != made.ID {
				t.Errorf("a token without the right lists %+v, %v; want only itself", list, err)
			}
		} else {
			wantErr(t, who.name+": list tokens", err, who.want)
		}
	}
	for what, c := range map[string]struct {
		n    kv.NewAccessToken
		by   *client.Client
		want error
	}{
		"existing name": {kv.NewAccessToken{ID: fresh, Name: "plain"}, k.root, kv.ErrTokenExists}, "existing ID": {kv.NewAccessToken{ID: made.ID}, k.root, kv.ErrTokenExists},
		"unknown role": {kv.NewAccessToken{ID: fresh, Roles: []string{"none"}}, k.root, kv.ErrRoleNotFound},
		"empty key":    {kv.NewAccessToken{ID: fresh, Permissions: make([]kv.Permission, 1)}, k.root, kv.ErrInvalidAuthManagement},
		"negative TTL": {kv.NewAccessToken{ID: fresh, TTL: -1}, k.root, kv.ErrInvalidTTL}, "TTL too large": {kv.NewAccessToken{ID: fresh, TTL: kv.MaxTTL + 1}, k.root, kv.ErrTTLTooLarge},
		"role root without being root": {kv.NewAccessToken{ID: fresh, Roles: []string{kv.RootName}}, manager, kv.ErrPermissionDenied},
	} {
		_, _, err := c.by.CreateToken(ctx, c.n)
		wantErr(t, what, err, c.want)
		if c.by == k.root {
			_, _, embedded := k.node.CreateToken(ctx, c.n)
			wantErr(t, what+", embedded", embedded, c.want)
		}
	}
	_, err = k.root.RevokeAccessToken(ctx, fresh)
	wantErr(t, "revoke an unknown token", err, kv.ErrTokenNotFound)
	if list, _, err := manager.AccessTokens(ctx); err != nil || len(list) != 2 {
		t.Errorf("the manager lists %+v, %v; want 2 tokens", list, err)
	}
}

// Can must return the same decision over the network and from the member itself.
func TestCan(t *testing.T) {
	t.Parallel()
	k, ctx := newTokenTest(t), t.Context()
	app, made := k.create(kv.NewAccessToken{Name: "web", Roles: []string{"app"}, Permissions: []kv.Permission{{Access: kv.ReadAccess, Key: []byte{0xff}}}})
	stranger, err := kv.ParseSecretToken(kv.NewSecretToken())
	if err != nil {
		t.Fatal(err)
	}
	for _, q := range []kv.AccessQuery{
		{User: "alice", Access: kv.ReadAccess, Key: []byte("a")}, {User: "alice", Access: kv.WriteAccess, Key: []byte("a"), End: []byte("c")},
		{User: "alice", Access: kv.ReadAccess, Key: []byte{0}, End: []byte{0}}, {User: "root", Access: kv.ReadWriteAccess, Key: []byte("z")},
		{User: "web", Access: kv.ReadAccess, Key: []byte("a")}, {Token: made.ID, Access: kv.ReadAccess, Key: []byte{0xff}},
		{Token: made.ID, Access: kv.WriteAccess, Key: []byte{0xff}}, {Token: stranger, Access: kv.ReadAccess, Key: []byte("a")},
	} {
		want, err := k.node.Can(ctx, q)
		if err != nil {
			t.Fatal(err)
		}
		got, err := k.root.Can(ctx, q)
		if got.Time < want.Time || got.Revision != want.Revision {
			t.Errorf("%+v: header %+v, want at least %+v", q, got.Header, want.Header)
		}
		got.Header = want.Header
		if err != nil || !equalFields(got, want) {
			t.Errorf("%+v:\n got  %+v, %v\n want %+v", q, got, err, want)
		}
	}
	if v, err := app.Can(ctx, kv.AccessQuery{Token: made.ID, Key: []byte("a")}); err != nil || !v.Allowed {
		t.Errorf("query of a token about itself: %+v, %v; want it allowed", v, err)
	}
	_, err = app.Can(ctx, kv.AccessQuery{User: "alice", Key: []byte("a")})
	wantErr(t, "query of a token about a user", err, kv.ErrPermissionDenied)
	_, err = app.Can(ctx, kv.AccessQuery{Token: stranger, Key: []byte("a")})
	wantErr(t, "query of a token about another token", err, kv.ErrPermissionDenied)
	_, err = k.root.Can(ctx, kv.AccessQuery{User: "alice"})
	wantErr(t, "query without a key", err, kv.ErrEmptyKey)
	if _, err := k.root.Can(ctx, kv.AccessQuery{User: "alice", Key: []byte("a"), Access: 7}); kv.CodeOf(err) != kv.InvalidArgument {
		t.Errorf("query with the invalid access 7: %v, want the code InvalidArgument", err)
	}
}

// CallHTTP must try the next endpoint if one fails, and must not send a change twice.
func TestCallHTTPFailover(t *testing.T) {
	t.Parallel()
	k, ctx := newTokenTest(t), t.Context()
	var calls atomic.Int32
	broken := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Method != "PRI" { // the health check, which uses HTTP/2
			calls.Add(1)
		}
		panic(http.ErrAbortHandler)
	}))
	defer broken.Close()
	secret := kv.NewSecretToken()
	id, err := kv.ParseSecretToken(secret)
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := k.root.CreateToken(ctx, kv.NewAccessToken{ID: id, Roles: []string{kv.RootName}}); err != nil {
		t.Fatal(err)
	}
	two := open(t, client.Config{Endpoints: []string{"127.0.0.1:1", broken.URL, k.addr}, Token: secret, Timeout: time.Minute})
	_, err = two.RevokeAccessToken(ctx, id)
	if !errors.Is(err, kv.ErrUnavailable) || !strings.Contains(err.Error(), "the outcome is unknown") || calls.Load() != 1 {
		t.Errorf("revoke: %v after %d calls; want an unknown outcome after 1 call", err, calls.Load())
	}
	for range 2 {
		if list, _, err := two.AccessTokens(ctx); err != nil || len(list) != 1 || calls.Load() != 1 {
			t.Errorf("list after a failed change: %+v, %v after %d calls; want 1 token and no further call", list, err, calls.Load())
		}
	}
	read := open(t, client.Config{Endpoints: []string{broken.URL, k.addr}, Token: secret, Timeout: time.Minute})
	if list, _, err := read.AccessTokens(ctx); err != nil || len(list) != 1 || calls.Load() < 2 {
		t.Errorf("list: %+v, %v after %d calls; want 1 token from the second endpoint", list, err, calls.Load())
	}
	none := open(t, client.Config{Endpoints: []string{"127.0.0.1:1", "127.0.0.1:2"}, User: "root", Password: "x", Timeout: time.Minute})
	_, _, err = none.AccessTokens(ctx)
	if kv.CodeOf(err) != kv.Unavailable || !strings.HasPrefix(err.Error(), "no endpoint can be reached; nothing was done: 127.0.0.1:1: ") {
		t.Errorf("no endpoint responds: %v", err)
	}
	canceled, cancel := context.WithCancel(ctx)
	cancel()
	_, _, err = read.AccessTokens(canceled)
	wantErr(t, "canceled context", err, context.Canceled)
}

// Responses of other servers must cause a clear error. A redirect must not send the
// token to another server.
func TestInvalidHTTPResponses(t *testing.T) {
	t.Parallel()
	var redirected atomic.Int32
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { redirected.Add(1) }))
	defer other.Close()
	for _, c := range []struct {
		text   string
		status int
		code   kv.Code
		says   string
	}{
		{`{"code":"failed_precondition","message":"m","next":"do it"}`, 409, kv.FailedPrecondition, "m"},
		{`{"code":"not_found","message":"access token not found: x","next":"n"}`, 404, kv.NotFound, "access token not found: x"},
		{`not found`, 404, kv.Unsupported, " responded with 404 Not Found, which is not"},
		{`{"x":`, 200, kv.Unsupported, " responded with 200 OK, which is not"},
		{`{"message":"m"}`, 500, kv.Unavailable, "not a response of a Concord member"},
		{`{"tokens":[{"id":"a"}]}`, 200, kv.Unsupported, "no valid token ID"},
		{``, 307, kv.Unsupported, "307"},
	} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if got := r.Header.Get("Authorization"); got != "Bearer me" {
				t.Errorf("Authorization header %q, want \"Bearer me\"", got)
			}
			w.Header().Set("Location", other.URL)
			w.WriteHeader(c.status)
			_, _ = w.Write([]byte(c.text))
		}))
		a := open(t, client.Config{Endpoints: []string{s.URL}, Token: "me", Timeout: time.Minute})
		_, _, err := a.AccessTokens(t.Context())
		if kv.CodeOf(err) != c.code || !strings.Contains(err.Error(), c.says) || errors.Is(err, kv.ErrTokenNotFound) != strings.Contains(c.text, "access token") {
			t.Errorf("response %d %q: error %v, want the code %v and %q", c.status, c.text, err, c.code, c.says)
		}
		s.Close()
	}
	if redirected.Load() != 0 {
		t.Error("the client followed a redirect with its token")
	}
}
