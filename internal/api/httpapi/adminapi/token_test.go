package adminapi

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// fakeTokenStore is a fakeCluster with users and access tokens. It has the
// token web of webSecret, a token without a name, and the users alice and web.
type fakeTokenStore struct {
	fakeCluster
	kv.Store
	roster
	made  []kv.NewAccessToken
	asked kv.AccessQuery
	gone  []kv.TokenID
	deny  bool
}

type roster interface{ kv.AuthStore }

var (
	webSecret  = kv.NewSecretToken()
	webID, _   = kv.ParseSecretToken(webSecret)
	otherID, _ = kv.ParseSecretToken(kv.NewSecretToken())
)

func (g *fakeTokenStore) Auth() kv.AuthStatus { return kv.AuthStatus{} }

func (g *fakeTokenStore) CreateToken(_ context.Context, n kv.NewAccessToken) (kv.AccessToken, kv.Header, error) {
	g.made = append(g.made, n)
	if n.Name == "web" {
		return kv.AccessToken{}, kv.Header{}, kv.ErrTokenExists
	}
	t := kv.AccessToken{ID: n.ID, Name: n.Name, Roles: n.Roles, Permissions: n.Permissions, Created: 1000}
	if n.TTL != 0 {
		t.Expires = t.Created.Add(n.TTL)
	}
	return t, kv.Header{Time: 1000}, nil
}

func (g *fakeTokenStore) AccessTokens(context.Context) ([]kv.AccessToken, kv.Header, error) {
	if g.deny {
		return nil, kv.Header{}, kv.ErrPermissionDenied
	}
	return []kv.AccessToken{
		{ID: webID, Name: "web", Roles: []string{"r"}, Created: 1000, Expires: 9000, LastUsed: time.Date(2026, 11, 23, 19, 0, 0, 0, time.UTC), Permissions: []kv.Permission{
			{Access: kv.ReadWriteAccess, Key: []byte("a/"), End: []byte("a0")}, {Access: kv.ReadAccess, Key: []byte{0xff}},
		}},
		{ID: otherID},
	}, kv.Header{Revision: 7, Time: 4000}, nil
}

func (g *fakeTokenStore) RevokeAccessToken(_ context.Context, id kv.TokenID) (kv.Header, error) {
	g.gone = append(g.gone, id)
	return kv.Header{}, nil
}

func (g *fakeTokenStore) Can(_ context.Context, q kv.AccessQuery) (v kv.AccessDecision, err error) {
	g.asked = q
	switch {
	case q.Access == kv.WriteAccess:
		v.Because, v.Missing, v.MissingAccess = kv.ReasonNoPermission, []byte("b"), kv.WriteAccess
	case q.User == "nobody":
		v.Because = kv.ReasonUnknownCaller
	default:
		v.Allowed, v.Because = true, kv.ReasonPermissions
		v.Rules = []kv.Rule{{Role: "r", Permission: kv.Permission{Key: []byte("a")}}}
	}
	return v, nil
}

func (g *fakeTokenStore) User(_ context.Context, name string) (kv.User, kv.Header, error) {
	if name != "alice" && name != "web" {
		return kv.User{}, kv.Header{}, kv.ErrUserNotFound
	}
	return kv.User{Name: name}, kv.Header{}, nil
}

func hex256(id kv.TokenID) string { return fmt.Sprintf("%x", id[:]) }

func TestListTokens(t *testing.T) {
	w := request(t, &fakeTokenStore{}, "GET /v1/auth/tokens", "")
	want := `{"tokens":[{"id":"` + webID.String() + `","sha256":"` + hex256(webID) + `","name":"web","roles":["r"],"permissions":[{"access":"readwrite","key":"a/","end":"a0"},{"access":"read","key_base64":"/w=="}],` +
		`"age_ms":3000,"left_ms":5000,"last_used":"2026-11-23T19:00:00Z"},{"id":"` + otherID.String() + `","sha256":"` + hex256(otherID) + `","name":"","roles":[],"permissions":[],"age_ms":4000,"left_ms":null,"last_used":""}],"revision":7,"time_ms":4000}` + "\n"
	if w.Code != http.StatusOK || w.Body.String() != want {
		t.Errorf("%d %s\nwant %s", w.Code, w.Body, want)
	}
	if strings.Contains(w.Body.String(), kv.TokenPrefix) {
		t.Error("the list contains a secret")
	}
}

func TestCreateToken(t *testing.T) {
	sum := fmt.Sprintf("%x", webID[:])
	for _, c := range []struct {
		body   string
		status int
		made   string // permissions and TTL of the created token
		want   string
	}{
		{`{"name":"n","permissions":[{"access":"read","prefix":"a/"},{"access":"write","key":"k"}],"ttl_ms":1500,"sha256":"` + sum + `"}`, 200,
			`[{read [97 47] [97 48]} {write [107] []}] 1.5s`, `"left_ms":1500`},
		{`{"permissions":[{"access":"readwrite","key":"a","end":"b"},{"access":"read","key_base64":"/w=="},{"access":"read","prefix":""}]}`, 200,
			`[{readwrite [97] [98]} {read [255] []} {read [0] [0]}] 0s`, `"left_ms":null`},
		{`{}`, 200, `[] 0s`, `"secret":"sk_concord_`},
		{`{"name":"web"}`, 409, `[] 0s`, `"next":"choose another name`},
		{`{"sha256":"` + webSecret + `"}`, 400, "", "cannot be used as its name"},
		{`{"sha256":"abc"}`, 400, "", "64 hexadecimal digits"},
		{`{"sha256":"` + sum + `00"}`, 400, "", "64 hexadecimal digits"},
		{`{"sha256":"` + strings.Repeat("x", 64) + `"}`, 400, "", "64 hexadecimal digits"},
		{`{"ttl_ms":-1}`, 400, "", "invalid ttl_ms -1"},
		{`{"ttl_ms":9223372036854775807}`, 400, "", "ttl_ms"},
		{`{"permissions":[{"access":"read"}]}`, 400, "", "missing key"},
		{`{"permissions":[{"access":"all","key":"k"}]}`, 400, "", "must be read, write or readwrite"},
		{`{"permissions":[{"access":"read","key":"k","prefix":"k"}]}`, 400, "", "cannot be combined"},
		{`{"permissions":[{"access":"read","key":"k","key_base64":"aw=="}]}`, 400, "", "cannot be combined"},
		{`{"permissions":[{"access":"read","key_base64":"?"}]}`, 400, "", "not valid base64"},
		{`{"permissions":[{"access":"read","key":"k","end_base64":"?"}]}`, 400, "", "not valid base64"},
		{`{"permissions":[{"access":"read","prefix_base64":"?"}]}`, 400, "", "not valid base64"},
	} {
		g := &fakeTokenStore{}
		w := request(t, g, "POST /v1/auth/tokens", c.body)
		made := ""
		for _, m := range g.made {
			made = fmt.Sprint(m.Permissions, " ", m.TTL)
		}
		if w.Code != c.status || made != c.made || !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%s: status %d %s, created %s", c.body, w.Code, w.Body, made)
		}
		if given := strings.Contains(c.body, `"sha256":"`+sum+`"`); given && strings.Contains(w.Body.String(), "secret") {
			t.Errorf("%s: the response contains a secret: %s", c.body, w.Body)
		}
	}
}

// TestCreatedSecret checks that the secret belongs to the created token.
func TestCreatedSecret(t *testing.T) {
	g := &fakeTokenStore{}
	var made wire.CreatedToken
	if err := json.Unmarshal(request(t, g, "POST /v1/auth/tokens", "{}").Body.Bytes(), &made); err != nil {
		t.Fatal(err)
	}
	id, err := kv.ParseSecretToken(made.Secret)
	if err != nil || id != g.made[0].ID || made.Token.ID != id.String() {
		t.Errorf("%+v is the secret of %v: %v", made, id, err)
	}
}

func TestRevokeToken(t *testing.T) {
	for name, want := range map[string]struct {
		status int
		id     *kv.TokenID
		text   string
	}{
		"web":                             {200, &webID, `"name":"web"`},
		webID.String():                    {200, &webID, ""},
		otherID.String():                  {200, &otherID, `"name":""`},
		strings.ToUpper(otherID.String()): {200, &otherID, ""},
		fmt.Sprintf("%x", webID[:]):       {200, &webID, ""},
		"nosuch":                          {404, nil, "list of access tokens"},
		webSecret:                         {400, nil, "cannot be used as its name"},
		kv.TokenPrefix:                    {400, nil, "cannot be used as its name"},
		fmt.Sprintf("%x", webID[:]) + "0": {404, nil, ""},
		strings.ReplaceAll(webID.String(), "", " "): {404, nil, ""},
	} {
		g := &fakeTokenStore{}
		w := request(t, g, "DELETE /v1/auth/tokens/"+strings.ReplaceAll(name, " ", "%20"), "")
		if w.Code != want.status || !strings.Contains(w.Body.String(), want.text) || want.id == nil && g.gone != nil || want.id != nil && !slices.Equal(g.gone, []kv.TokenID{*want.id}) {
			t.Errorf("%s: status %d %s, revoked %v", name, w.Code, w.Body, g.gone)
		}
		if strings.Contains(w.Body.String(), webSecret) {
			t.Errorf("the secret comes back: %s", w.Body)
		}
	}
	if w := request(t, &fakeTokenStore{}, "PUT /v1/auth/tokens/web", ""); w.Code != http.StatusMethodNotAllowed || w.Header().Get("Allow") != "DELETE, PATCH" {
		t.Errorf("%d %v", w.Code, w.Header())
	}
}

func TestCan(t *testing.T) {
	for _, c := range []struct {
		body   string
		deny   bool
		status int
		asked  string
		want   string
	}{
		{`{"who":"alice","access":"read","key":"a"}`, false, 200, "alice", `{"allowed":true,"because":"permissions","rules":[{"role":"r","access":"read","key":"a"}],"missing":null,"revision":0,"time_ms":0}`},
		{`{"who":"nobody","access":"read","key":"a"}`, false, 200, "nobody", `{"allowed":false,"because":"unknown user or token","rules":[],"missing":null,"revision":0,"time_ms":0}`},
		{`{"who":"alice","access":"write","prefix":"a"}`, false, 200, "alice", `"missing":{"access":"write","key":"b"}`},
		{`{"who":"web","access":"read","key":"a"}`, false, 400, "", `"next":"write user:web or token:web"`},
		{`{"who":"user:web","access":"read","key":"a"}`, false, 200, "web", ""},
		{`{"who":"token:web","access":"read","key":"a"}`, false, 200, webID.String(), ""},
		{`{"who":"` + otherID.String() + `","access":"readwrite","key":"a"}`, false, 200, otherID.String(), ""},
		{`{"who":"token:nosuch","access":"read","key":"a"}`, false, 404, "", "not_found"},
		{`{"who":"token:` + strings.Repeat("ab", 32) + `","access":"read","key":"a"}`, false, 200, strings.Repeat("ab", 8), ""},
		{`{"who":"` + webSecret + `","access":"read","key":"a"}`, false, 400, "", "cannot be used as its name"},
		{`{"who":"alice","access":"read","key":"a"}`, true, 200, "alice", ""},
		{`{"who":"token:web","access":"read","key":"a"}`, true, 403, "", ""},
		{`{"who":"","access":"read","key":"a"}`, false, 400, "", `\"who\" is empty`},
		{`{"who":"alice","access":"look","key":"a"}`, false, 400, "", "read, write or readwrite"},
		{`{"who":"alice","access":"read"}`, false, 400, "", "missing key"},
	} {
		g := &fakeTokenStore{deny: c.deny}
		w := request(t, g, "POST /v1/auth/can", c.body)
		asked := g.asked.User
		if g.asked.Token != (kv.TokenID{}) {
			asked += g.asked.Token.String()
		}
		if w.Code != c.status || asked != c.asked || !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%s: status %d %s, query for %q", c.body, w.Code, w.Body, asked)
		}
	}
}

// TestStoreWithoutTokens checks the errors of a store without access tokens.
func TestStoreWithoutTokens(t *testing.T) {
	for _, r := range []string{"GET /v1/auth/tokens", "POST /v1/auth/tokens", "DELETE /v1/auth/tokens/x", "POST /v1/auth/can"} {
		if w := request(t, new(fakeCluster), r, ""); w.Code != http.StatusNotImplemented {
			t.Errorf("%s: %d %s", r, w.Code, w.Body)
		}
	}
}

// TestTokenRights checks the rights of the routes for access tokens.
func TestTokenRights(t *testing.T) {
	want := map[string]kv.Right{
		"GET /v1/auth/tokens": kv.AnyUser, "POST /v1/auth/tokens": kv.ManageAuth, "DELETE /v1/auth/tokens/{name}": kv.ManageAuth, "POST /v1/auth/can": kv.AnyUser,
		"PATCH /v1/auth/tokens/{name}": kv.ManageAuth,
	}
	for _, r := range Routes(nil, kv.Capabilities{}) {
		if !strings.HasPrefix(r.Path, "/v1/auth/") {
			continue // see TestRights
		}
		if right, ok := want[r.Method+" "+r.Path]; !ok || r.Right != right {
			t.Errorf("%s %s asks for %v", r.Method, r.Path, r.Right)
		}
		delete(want, r.Method+" "+r.Path)
	}
	if len(want) > 0 {
		t.Errorf("no routes for %v", want)
	}
}

// FuzzToken decodes random requests for a token, and creates it.
func FuzzToken(f *testing.F) {
	f.Add(`{"name":"n","permissions":[{"access":"read","prefix":"a/"},{"access":"write","key":"k","end_base64":"/w=="}],"ttl_ms":1500}`)
	f.Add(`{"sha256":"` + strings.Repeat("0f", 32) + `","roles":["root"]}`)
	f.Fuzz(func(t *testing.T, body string) {
		var request wire.NewToken
		if httpapi.DecodeJSON([]byte(body), &request) != nil {
			return
		}
		g := &fakeTokenStore{}
		answer, err := (&api{caps: kv.Capabilities{AccessTokens: g}}).createToken(t.Context(), &request)
		if err != nil && kv.CodeOf(err) != kv.InvalidArgument && request.Name != "web" {
			t.Errorf("%q: %v", body, err)
		}
		if err == nil && (len(answer.Token.Permissions) != len(request.Permissions) || (answer.Secret == "") != (request.SHA256 != "")) {
			t.Errorf("%q: created %+v", body, answer)
		}
	})
}
