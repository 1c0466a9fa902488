package member

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/concord-kv/concord/internal/layout/revokedkey"
	"github.com/concord-kv/concord/internal/member/access"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/test/harness/need"
)

// createToken creates an access token and returns its secret.
func createToken(t testing.TB, n *Node, want kv.NewAccessToken) (secret string, id kv.TokenID) {
	t.Helper()
	secret = kv.NewSecretToken()
	id, err := kv.ParseSecretToken(secret)
	if err != nil {
		t.Fatal(err)
	}
	want.ID = id
	got, h, err := n.CreateToken(t.Context(), want)
	if err != nil {
		t.Fatalf("create an access token: %v", err)
	}
	if got.ID != id || got.Name != want.Name {
		t.Fatalf("access token %v with the name %q, want %v with the name %q", got.ID, got.Name, id, want.Name)
	}
	if h.Time == 0 || got.Created != h.Time {
		t.Fatalf("access token created at %v, want the cluster time %v", got.Created, h.Time)
	}
	if expires := got.Expires != 0; expires != (want.TTL != 0) {
		t.Fatalf("access token with a TTL of %v expires at %v", want.TTL, got.Expires)
	}
	return secret, id
}

// TestAccessTokensOnAllMembers checks that an access token is valid on all members with exactly its
// permissions. After the token was revoked, each member rejects it immediately.
func TestAccessTokensOnAllMembers(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		nodes := openCluster(t, 3)
		enableAuth(t, nodes[0])
		revision := nodes[0].Auth().Revision
		secret, id := createToken(t, nodes[0], kv.NewAccessToken{Name: "app", Roles: []string{"bob"}, Permissions: []kv.Permission{{Access: kv.WriteAccess, Key: []byte("x")}}})
		if got := nodes[0].Auth().Revision; got != revision {
			t.Errorf("authentication revision %d after an access token was created, want %d; users must log in again", got, revision)
		}
		for i, n := range nodes {
			ctx := access.WithToken(t.Context(), secret)
			for name, err := range tokenCalls(ctx, n) {
				want := error(nil)
				if name != "put x" && name != "range b" {
					want = kv.ErrPermissionDenied
				}
				checkErr(t, name, err, want)
			}
			c, err := n.TokenCaller(t.Context(), id)
			checkErr(t, "caller of the token", err, nil)
			if want := (kv.Caller{User: "token:app", Token: id.Mark()}); c != want {
				t.Errorf("member %d: caller %+v, want %+v", i, c, want)
			}
			list, _, err := n.AccessTokens(ctx)
			checkErr(t, "list the access tokens", err, nil)
			if len(list) != 1 || list[0].ID != id {
				t.Errorf("member %d: access tokens %+v, want only %v", i, list, id)
			} else if list[0].LastUsed.IsZero() {
				t.Errorf("member %d: the access token has no time of last use", i)
			}
			for name, err := range tokenCalls(access.WithToken(t.Context(), secret[1:]), n) {
				checkErr(t, name+" with a damaged token", err, kv.ErrInvalidAuthToken)
			}
			for name, err := range tokenCalls(access.WithToken(t.Context(), kv.NewSecretToken()), n) {
				checkErr(t, name+" with an unknown token", err, kv.ErrInvalidAuthToken)
			}
		}
		if _, err := nodes[2].RevokeAccessToken(t.Context(), id); err != nil {
			t.Fatal(err)
		}
		for _, n := range nodes {
			for name, err := range tokenCalls(access.WithToken(t.Context(), secret), n) {
				checkErr(t, name+" with a revoked token", err, kv.ErrInvalidAuthToken)
			}
		}
		if _, err := nodes[0].DisableAuth(t.Context()); err != nil {
			t.Fatal(err)
		}
		_, err := nodes[0].Put(access.WithToken(t.Context(), secret), "b", "1")
		checkErr(t, "put while authentication is off", err, nil)
	})
}

// tokenCalls makes several calls and returns their errors.
func tokenCalls(ctx context.Context, n *Node) map[string]error {
	_, putX := n.Put(ctx, "x", "1")
	_, putB := n.Put(ctx, "b", "1")
	_, rangeB := n.Range(ctx, kv.Range{Key: []byte("b")})
	_, getX := n.Get(ctx, "x", kv.Strong)
	_, compact := n.Compact(ctx, 1)
	return map[string]error{"put x": putX, "put b": putB, "range b": rangeB, "get x": getX, "compact": compact}
}

// TestTokenCallerWithoutAuth checks that a member identifies the caller by the access token also if
// authentication is off. The member may not have applied yet that authentication was turned on, and
// the leader then checks the caller.
func TestTokenCallerWithoutAuth(t *testing.T) {
	t.Parallel()
	n := open(t, t.TempDir())
	enableAuth(t, n)
	secret, id := createToken(t, n, kv.NewAccessToken{Name: "app"})
	if _, err := n.DisableAuth(t.Context()); err != nil {
		t.Fatal(err)
	}
	want := &kv.Caller{User: "token:app", Token: id.Mark()}
	if diff := cmp.Diff(want, n.Caller(access.WithToken(t.Context(), secret))); diff != "" {
		t.Errorf("caller (-want +got):\n%s", diff)
	}
	_, err := n.Put(access.WithToken(t.Context(), kv.NewSecretToken()), "a", "1")
	checkErr(t, "put with an unknown token while authentication is off", err, nil)
}

// TestWatchEndsWithToken checks on all members that a watch ends when its access token expires, is
// revoked or loses its role, also if no key changes. Changes of other tokens do not end it.
func TestWatchEndsWithToken(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, c := range map[string]struct {
		ttl  time.Duration
		end  func(ctx context.Context, nodes []*Node, id kv.TokenID) error
		want error
	}{
		"revoked": {0, func(ctx context.Context, nodes []*Node, id kv.TokenID) error {
			_, err := nodes[1].RevokeAccessToken(ctx, id)
			return err
		}, kv.ErrInvalidAuthToken},
		"expired": {500 * time.Millisecond, func(context.Context, []*Node, kv.TokenID) error { return nil }, kv.ErrInvalidAuthToken},
		"role": {0, func(ctx context.Context, nodes []*Node, _ kv.TokenID) error {
			_, err := nodes[0].DeleteRole(ctx, "reader")
			return err
		}, kv.ErrPermissionDenied},
	} {
		t.Run(name, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				nodes := openCluster(t, 3)
				enableAuth(t, nodes[0])
				_, err := nodes[0].AddRole(t.Context(), "reader")
				checkErr(t, "add a role", err, nil)
				_, err = nodes[0].GrantPermission(t.Context(), "reader", kv.Permission{Key: []byte("b")})
				checkErr(t, "grant a permission", err, nil)
				secret, id := createToken(t, nodes[0], kv.NewAccessToken{TTL: c.ttl, Roles: []string{"reader"}})
				ended, started := make(chan error, len(nodes)), make(chan bool, len(nodes))
				for _, n := range nodes {
					go func() {
						for batch, err := range n.Watch(access.WithToken(t.Context(), secret), kv.WatchRequest{Key: []byte("b")}) {
							if err != nil {
								ended <- err
								return
							}
							if batch.Events == nil {
								started <- true
							}
						}
					}()
				}
				for range nodes {
					select {
					case <-started:
					case err := <-ended:
						t.Fatal(err)
					}
				}
				_, other := createToken(t, nodes[0], kv.NewAccessToken{})
				if _, err := nodes[0].RevokeAccessToken(t.Context(), other); err != nil {
					t.Fatal(err)
				}
				if err := c.end(t.Context(), nodes, id); err != nil {
					t.Fatal(err)
				}
				for range nodes {
					checkErr(t, "watch", <-ended, c.want)
				}
			})
		})
	}
}

// TestBootstrapAuth checks that exactly one member succeeds if all members set up authentication at
// the same time. Only the root token of that member is valid then, and it cannot be revoked until
// there is another root token.
func TestBootstrapAuth(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		nodes := openCluster(t, 3)
		ctx := t.Context()
		anonymous := kv.WithCaller(ctx, kv.Caller{})
		secrets := make([]string, len(nodes))
		ids := make([]kv.TokenID, len(nodes))
		var group sync.WaitGroup
		var winner atomic.Int64 // index of the member that has set up authentication
		winner.Store(-1)
		for i, n := range nodes {
			secrets[i], ids[i] = newSecretToken(t)
			group.Go(func() {
				done, err := n.Bootstrap(anonymous, ids[i])
				if err != nil {
					t.Errorf("member %d: %v", i, err)
				}
				if done && !winner.CompareAndSwap(-1, int64(i)) {
					t.Errorf("members %d and %d have both set up authentication", winner.Load(), i)
				}
			})
		}
		group.Wait()
		root := int(winner.Load())
		if root < 0 {
			t.Fatal("no member has set up authentication")
		}
		for i, n := range nodes {
			s, err := n.AuthStatus(ctx)
			checkErr(t, "authentication status", err, nil)
			if !s.Enabled {
				t.Errorf("member %d: authentication is off, want on", i)
			}
			_, err = n.Put(anonymous, "a", "1")
			checkErr(t, "put without a user", err, kv.ErrUserEmpty)
			want := error(kv.ErrInvalidAuthToken)
			if i == root {
				want = nil
			}
			_, err = n.Put(access.WithToken(ctx, secrets[i]), "a", "1")
			checkErr(t, fmt.Sprintf("put with the token of member %d", i), err, want)
		}
		n := nodes[0]
		_, err := n.RevokeAccessToken(access.WithToken(ctx, secrets[root]), ids[root])
		checkErr(t, "revoke the only root token", err, kv.ErrLastRoot)
		second, id := newSecretToken(t)
		for range 2 { // the second call has no effect
			checkErr(t, "add a second root token", n.EnsureRootToken(ctx, id), nil)
		}
		_, err = n.RevokeAccessToken(anonymous, id)
		checkErr(t, "revoke without a user", err, kv.ErrUserEmpty)
		_, err = n.Get(ctx, revokedkey.Of(id), kv.Strong)
		checkErr(t, "read the record of a denied revocation", err, kv.ErrKeyNotFound)
		_, err = n.RevokeAccessToken(access.WithToken(ctx, second), ids[root])
		checkErr(t, "revoke the first root token", err, nil)
		checkValue(t, n, revokedkey.Of(ids[root]), "")
		list, _, err := n.AccessTokens(access.WithToken(ctx, second))
		checkErr(t, "list the access tokens", err, nil)
		if len(list) != 1 || list[0].ID != id {
			t.Errorf("access tokens %+v, want only %v", list, id)
		}
	})
}

// newSecretToken returns the secret and the ID of a token that does not exist yet.
func newSecretToken(t *testing.T) (string, kv.TokenID) {
	t.Helper()
	secret := kv.NewSecretToken()
	id, err := kv.ParseSecretToken(secret)
	if err != nil {
		t.Fatal(err)
	}
	return secret, id
}

// TestAccessQueriesAfterRestart checks that access tokens have their permissions after a restart,
// and that the answer of Can agrees with the result of a read.
func TestAccessQueriesAfterRestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := open(t, dir)
	enableAuth(t, n)
	secret, id := createToken(t, n, kv.NewAccessToken{Roles: []string{"bob"}, Permissions: []kv.Permission{{Access: kv.ReadAccess, Key: []byte("c"), End: []byte("d")}}})
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	n = open(t, dir)
	ctx := access.WithToken(t.Context(), secret)
	for _, c := range []struct {
		key, end string
		reason   kv.AccessReason
		roles    []string // an empty role means a permission of the token itself
	}{
		{"b", "", kv.ReasonPermissions, []string{"bob"}},
		{"c", "", kv.ReasonPermissions, []string{""}},
		{"b", "c", kv.ReasonNoPermission, nil},
	} {
		q := kv.AccessQuery{Token: id, Key: []byte(c.key), End: []byte(c.end)}
		v, err := n.Can(ctx, q)
		if err != nil {
			t.Fatalf("Can(%q, %q): %v", c.key, c.end, err)
		}
		if v.Because != c.reason {
			t.Errorf("Can(%q, %q): reason %v, want %v", c.key, c.end, v.Because, c.reason)
		}
		if want := c.reason == kv.ReasonPermissions; v.Allowed != want {
			t.Errorf("Can(%q, %q): allowed %t, want %t", c.key, c.end, v.Allowed, want)
		}
		if v.Revision == 0 {
			t.Errorf("Can(%q, %q): no authentication revision", c.key, c.end)
		}
		var roles []string
		for _, r := range v.Rules {
			roles = append(roles, r.Role)
		}
		if !slices.Equal(roles, c.roles) {
			t.Errorf("Can(%q, %q): allowed by the roles %q, want %q", c.key, c.end, roles, c.roles)
		}
		_, err = n.Range(ctx, kv.Range{Key: q.Key, End: q.End})
		if allowed := err == nil; allowed != v.Allowed {
			t.Errorf("range %q to %q: %v, but Can returned %t", c.key, c.end, err, v.Allowed)
		}
	}
	for name, q := range map[string]kv.AccessQuery{"missing key": {Token: id}, "invalid access": {Token: id, Access: 3, Key: []byte("k")}} {
		if _, err := n.Can(t.Context(), q); kv.CodeOf(err) != kv.InvalidArgument {
			t.Errorf("Can with %s: %v, want code %v", name, err, kv.InvalidArgument)
		}
	}
	_, err := n.Can(ctx, kv.AccessQuery{User: "bob", Key: []byte("b")})
	checkErr(t, "Can for another user", err, kv.ErrPermissionDenied)
	for _, ttl := range []time.Duration{-1, kv.MaxTTL + 1} {
		if _, _, err := n.CreateToken(t.Context(), kv.NewAccessToken{ID: kv.TokenID{1}, TTL: ttl}); kv.CodeOf(err) == kv.Internal || err == nil {
			t.Errorf("create a token with a TTL of %v: %v, want an error of the caller", ttl, err)
		}
	}
}

// TestAccessTokens runs the tests of package kvtest for access tokens.
func TestAccessTokens(t *testing.T) {
	need.Long(t)
	t.Parallel()
	t.Run("one member", func(t *testing.T) { kvtest.RunAccessTokens(t, open(t, t.TempDir()), kvtest.Options{}) })
	t.Run("three members", func(t *testing.T) { kvtest.RunAccessTokens(t, openRealCluster(t, 3)[2], kvtest.Options{}) })
}

// BenchmarkTokenCheck measures the work of a server for each request with an access token: it finds
// the token and checks the permission for a key.
func BenchmarkTokenCheck(b *testing.B) {
	n, err := openWith(b.Context(), b.TempDir())
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = n.Close() })
	enableAuth(b, n)
	secret, _ := createToken(b, n, kv.NewAccessToken{Name: "app", Roles: []string{"alice"}})
	for range 200 {
		createToken(b, n, kv.NewAccessToken{TTL: time.Hour})
	}
	ctx := b.Context()
	key := []byte("b")
	b.ReportAllocs()
	for b.Loop() {
		id, err := kv.ParseSecretToken(secret)
		if err != nil {
			b.Fatal(err)
		}
		c, err := n.TokenCaller(ctx, id)
		if err != nil {
			b.Fatal(err)
		}
		s := n.machine.Subject(&c)
		if err := s.CheckKeys(kv.ReadAccess, key, nil); err != nil {
			b.Fatal(err)
		}
	}
}
