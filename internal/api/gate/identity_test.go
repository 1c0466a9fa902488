package gate

import (
	"context"
	"crypto/sha256"
	"errors"
	"testing"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/kv"
)

// fakeAuthority is an AuthStore with fixed tokens.
type fakeAuthority struct {
	kv.AuthStore
	status kv.AuthStatus
	tokens map[kv.TokenID]kv.Caller
	// late replaces tokens when the member looks up a token, and authentication
	// is then on.
	late map[kv.TokenID]kv.Caller
}

func (d *fakeAuthority) Auth() kv.AuthStatus { return d.status }

func (d *fakeAuthority) TokenCaller(_ context.Context, id kv.TokenID) (kv.Caller, error) {
	if d.late != nil {
		d.status.Enabled, d.tokens = true, d.late
	}
	if c, ok := d.tokens[id]; ok {
		return c, nil
	}
	return kv.Caller{}, kv.ErrInvalidAuthToken
}

// secret is a valid access token, and wrongSecret an unknown one.
var (
	secret      = kv.NewSecretToken()
	wrongSecret = kv.NewSecretToken()
)

func newFakeAuthority() *fakeAuthority {
	id, _ := kv.ParseSecretToken(secret)
	return &fakeAuthority{
		status: kv.AuthStatus{Enabled: true, Revision: 9},
		tokens: map[kv.TokenID]kv.Caller{
			sha256.Sum256([]byte("good.12")): {User: "alice", AuthRevision: 4, Token: 3}, id: {User: kv.TokenUser(id, "ci"), Token: id.Mark()},
		},
	}
}

// fixedStatusCluster is a cluster without members.
type fixedStatusCluster struct{ kv.Cluster }

func (fixedStatusCluster) Status() kv.Status { return kv.Status{Applied: 100} }

func newGate(auth kv.AuthStore, tokens Tokens) *Gate {
	return New(nil, Config{Cluster: fixedStatusCluster{}, Capabilities: kv.Capabilities{Auth: auth}, Tokens: tokens})
}

// TestCallerBeforeAuthEnabledIsApplied checks callers with a token while the
// member has not yet applied that authentication is on.
func TestCallerBeforeAuthEnabledIsApplied(t *testing.T) {
	tokens, err := ParseTokens("jwt,sign-method=HS256,priv-key="+jwtKeys(t)["HS256"][0], 0)
	if err != nil {
		t.Fatal(err)
	}
	web, err := tokens.jwt.issue("carol", 5)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		token, user string
		err         error
	}{
		{secret, "token:ci", nil}, {wrongSecret, "", kv.ErrInvalidAuthToken},
		{"good.112", "alice", nil}, {"bad.112", "", kv.ErrInvalidAuthToken},
		{"bad.12", "", nil}, // older than the end of authentication
		{web, "carol", nil},
	} {
		d := newFakeAuthority()
		d.tokens[sha256.Sum256([]byte("good.112"))] = kv.Caller{User: "alice", AuthRevision: 4, Token: 3}
		d.status.Enabled, d.late, d.tokens = false, d.tokens, nil
		ctx, err := newGate(d, tokens).Identify(t.Context(), TokenCredentials(c.token))
		if !errors.Is(err, c.err) || err == nil && kv.CallerOf(ctx).User != c.user {
			t.Errorf("%s: %v, %v; want %q, %v", c.token, kv.CallerOf(ctx), err, c.user, c.err)
		}
	}
}

// TestCallerJWT checks that JSON Web Tokens and other tokens are both accepted.
func TestCallerJWT(t *testing.T) {
	files := jwtKeys(t)["ES256"]
	tokens, err := ParseTokens("jwt,sign-method=ES256,priv-key="+files[0]+",pub-key="+files[1]+",ttl=1m", 0)
	if err != nil {
		t.Fatal(err)
	}
	g := newGate(newFakeAuthority(), tokens)
	token, err := tokens.jwt.issue("carol", 5)
	if err != nil {
		t.Fatal(err)
	}
	ctx, err := g.Identify(t.Context(), TokenCredentials(token))
	if c := kv.CallerOf(ctx); err != nil || c == nil || *c != (kv.Caller{User: "carol", AuthRevision: 5}) {
		t.Error(c, err)
	}
	if _, err := g.Identify(t.Context(), TokenCredentials(token+"x")); err == nil {
		t.Error("accepted a token with a wrong signature")
	}
	if ctx, err := g.Identify(t.Context(), TokenCredentials("good.12")); err != nil || kv.CallerOf(ctx).User != "alice" {
		t.Error(err)
	}
}

func TestParseTokens(t *testing.T) {
	for spec, want := range map[string]bool{
		"": true, "simple": true, "simple,": true, "jwt": false, "jwt,": false, "nosuch": false,
		"jwt,sign-method": false, "jwt,sign-method=HS256": false, "jwt,=x": false, "jwt,a=1,a=2": false,
		"jwt,sign-method=HS256,priv-key=/nonexistent": false, ",": true,
	} {
		if _, err := ParseTokens(spec, 0); (err == nil) != want {
			t.Errorf("%q: %v", spec, err)
		} else if err != nil && kv.CodeOf(err) != kv.InvalidArgument {
			t.Errorf("%q: %v is %v", spec, err, kv.CodeOf(err))
		}
	}
	if _, err := ParseTokens("simple", -1); err == nil {
		t.Error("ParseTokens accepted a negative TTL")
	}
}

// TestRandomLetters checks that all letters occur, with similar frequency.
func TestRandomLetters(t *testing.T) {
	counts := map[rune]int{}
	const each, letters = 1000, 52
	for range each {
		for _, r := range randomLetters(letters) {
			counts[r]++
		}
	}
	if len(counts) != letters {
		t.Errorf("%d different letters occur, want 52", len(counts))
	}
	for r, n := range counts {
		if n < each*3/4 || n > each*5/4 { // eight standard deviations
			t.Errorf("%c occurs %d times, want about %d", r, n, each)
		}
	}
}

// memberToken returns a member with authentication on, and a token of alice.
func memberToken(b *testing.B) (*concord.Node, string) {
	b.Helper()
	node, err := concord.Open(b.Context(), b.TempDir())
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = node.Close() })
	for _, user := range []string{kv.RootName, "alice"} {
		if _, err := node.AddUser(b.Context(), kv.NewUser{Name: user, Password: "x"}); err != nil {
			b.Fatal(err)
		}
	}
	_, role := node.AddRole(b.Context(), kv.RootName)
	_, grant := node.GrantRole(b.Context(), kv.RootName, kv.RootName)
	_, enable := node.EnableAuth(b.Context())
	g := New(node, Config{Cluster: node, Capabilities: node.Capabilities()})
	token, _, issue := g.issueToken(b.Context(), kv.Caller{User: "alice", AuthRevision: node.Auth().Revision})
	if err := errors.Join(role, grant, enable, issue); err != nil {
		b.Fatal(err)
	}
	return node, token
}

func BenchmarkCaller(b *testing.B) {
	member, known := memberToken(b)
	off := newFakeAuthority()
	off.status.Enabled = false
	files := jwtKeys(b)["RS256"]
	tokens, err := ParseTokens("jwt,sign-method=RS256,priv-key="+files[0], 0)
	if err != nil {
		b.Fatal(err)
	}
	token, err := tokens.jwt.issue("carol", 5)
	if err != nil {
		b.Fatal(err)
	}
	for _, c := range []struct {
		name  string
		gate  *Gate
		shown Credentials
	}{
		{"NoUsers", newGate(nil, Tokens{}), Credentials{}},
		{"Off", newGate(off, Tokens{}), Credentials{}},
		{"Member", newGate(member, Tokens{}), TokenCredentials(known)},
		{"Simple", newGate(newFakeAuthority(), Tokens{}), TokenCredentials("good.12")},
		{"Access", newGate(newFakeAuthority(), Tokens{}), TokenCredentials(secret)},
		{"JWT", newGate(newFakeAuthority(), tokens), TokenCredentials(token)},
		{"Certificate", newGate(newFakeAuthority(), Tokens{}), Credentials{Certificate: "bob"}},
	} {
		b.Run(c.name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if _, err := c.gate.Identify(b.Context(), c.shown); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
