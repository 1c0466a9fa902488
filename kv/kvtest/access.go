package kvtest

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
)

// StoreWithAuth is a store with users, roles and access tokens.
type StoreWithAuth interface {
	kv.Store
	kv.AuthStore
	kv.AccessTokenStore
}

// RunAccessTokens tests the access tokens of a store. The store must be new, with
// authentication disabled; RunAccessTokens enables it. Calls with a context that contains no
// caller must have all permissions. Only the fields Advance and Patience of o have an effect.
func RunAccessTokens(t *testing.T, store StoreWithAuth, o Options) {
	if o.Patience == 0 {
		o.Patience = time.Minute
	}
	ctx, cancel := context.WithTimeout(t.Context(), o.Patience)
	t.Cleanup(cancel)
	a := &tokenEnv{T: t, store: store, ctx: ctx, opts: o}
	a.must(store.AddRole(ctx, "reader"))
	a.must(store.GrantPermission(ctx, "reader", kv.Permission{Key: []byte("r/"), End: kv.Prefix([]byte("r/"))}))
	revision := store.Auth().Revision
	a.root, _ = a.create(kv.NewAccessToken{Name: "boss", Roles: []string{kv.RootName}})
	a.must(store.EnableAuth(ctx)) // possible without a user root, because there is an access token with that role
	if got := store.Auth().Revision; got != revision {
		t.Errorf("creating access tokens changed the auth revision from %d to %d", revision, got)
	}
	for _, c := range []struct {
		name string
		run  func(a *tokenEnv)
	}{
		{"Rights", accessRights}, {"Refused", accessRefused}, {"List", accessList}, {"Revoke", accessRevoke},
		{"Expire", accessExpire}, {"Manager", accessManager}, {"LastRoot", accessLastRoot},
	} {
		t.Run(c.name, func(t *testing.T) {
			own := *a
			own.T = t
			c.run(&own)
		})
	}
}

type tokenEnv struct {
	*testing.T
	store StoreWithAuth
	ctx   context.Context
	opts  Options
	root  context.Context // calls with this context have a token with the role root
}

func (a *tokenEnv) must(_ kv.Header, err error) {
	a.Helper()
	if err != nil {
		a.Fatal(err)
	}
}

func (a *tokenEnv) create(n kv.NewAccessToken) (context.Context, kv.TokenID) {
	a.Helper()
	id, err := kv.ParseSecretToken(kv.NewSecretToken())
	if err != nil {
		a.Fatal(err)
	}
	n.ID = id
	got, h, err := a.store.CreateToken(a.ctx, n)
	if err != nil {
		a.Fatal(err)
	}
	want := kv.AccessToken{ID: id, Name: n.Name, Created: h.Time}
	if n.TTL != 0 {
		want.Expires = h.Time.Add(n.TTL)
	}
	if got.ID != want.ID || got.Name != want.Name || got.Created != want.Created || got.Expires != want.Expires ||
		!slices.Equal(got.Roles, slices.Sorted(slices.Values(n.Roles))) {
		a.Errorf("the created access token %+v does not match the request %+v", got, n)
	}
	return kv.WithTokenID(a.ctx, id), id
}

func (a *tokenEnv) wantError(what string, err, want error) {
	a.Helper()
	if !errors.Is(err, want) || (err == nil) != (want == nil) {
		a.Errorf("%s: error %v, want %v", what, err, want)
	}
}

// tryAccess calls each method that accesses keys, for the range from key to end. Both
// results map the name of a method to its error.
func (a *tokenEnv) tryAccess(ctx context.Context, key, end string) (reads, writes map[string]error) {
	k, e := []byte(key), []byte(end)
	_, get := a.store.Range(ctx, kv.Range{Key: k, End: e})
	_, compare := a.store.Txn(ctx, kv.Txn{Compare: []kv.Compare{{Key: k, End: e}}})
	watch := error(nil)
	for _, err := range a.store.Watch(ctx, kv.WatchRequest{Key: k, End: e}) {
		watch = err
		break
	}
	_, put := kv.Put(ctx, a.store, k, "v")
	_, remove := a.store.Txn(ctx, kv.Txn{Success: []kv.Op{{Kind: kv.OpDelete, Key: k, End: e}}})
	reads = map[string]error{"range": get, "compare": compare, "watch": watch}
	writes = map[string]error{"delete": remove}
	if end == "" {
		writes["put"] = put
	}
	return reads, writes
}

// A token has its own permissions and those of its roles. [kv.AccessTokenStore.Can]
// must return the same decision as a call with the token.
func accessRights(a *tokenEnv) {
	permission := func(access kv.Access, key, end string) []kv.Permission {
		return []kv.Permission{{Access: access, Key: []byte(key), End: []byte(end)}}
	}
	for name, c := range map[string]struct {
		token       kv.NewAccessToken
		key, end    string
		read, write bool
	}{
		"no permissions":   {kv.NewAccessToken{}, "r/1", "", false, false},
		"role":             {kv.NewAccessToken{Roles: []string{"reader"}}, "r/1", "", true, false},
		"outside the role": {kv.NewAccessToken{Roles: []string{"reader"}}, "s/1", "", false, false},
		"range too large":  {kv.NewAccessToken{Roles: []string{"reader"}}, "r/1", "s", false, false},
		"read":             {kv.NewAccessToken{Permissions: permission(kv.ReadAccess, "w/", "w0")}, "w/1", "w/2", true, false},
		"write":            {kv.NewAccessToken{Permissions: permission(kv.WriteAccess, "w/", "w0")}, "w/1", "", false, true},
		"read and write":   {kv.NewAccessToken{Permissions: permission(kv.ReadWriteAccess, "w/", "w0")}, "w/1", "", true, true},
		"no upper bound":   {kv.NewAccessToken{Permissions: permission(kv.ReadWriteAccess, "w", "\x00")}, "w/1", "\x00", true, true},
		"combined": {
			kv.NewAccessToken{Roles: []string{"reader"}, Permissions: permission(kv.ReadWriteAccess, "r0", "s")}, "r/", "s", true, false,
		},
		"root": {kv.NewAccessToken{Roles: []string{kv.RootName}}, "w/1", "\x00", true, true},
	} {
		ctx, id := a.create(c.token)
		reads, writes := a.tryAccess(ctx, c.key, c.end)
		for access, answers := range map[kv.Access]map[string]error{kv.ReadAccess: reads, kv.WriteAccess: writes} {
			want := error(nil)
			if allowed := access == kv.ReadAccess && c.read || access == kv.WriteAccess && c.write; !allowed {
				want = kv.ErrPermissionDenied
			}
			for what, err := range answers {
				a.wantError(name+": "+what, err, want)
			}
			v, err := a.store.Can(ctx, kv.AccessQuery{Token: id, Access: access, Key: []byte(c.key), End: []byte(c.end)})
			if err != nil || v.Allowed != (want == nil) || v.Allowed != (v.Because == kv.ReasonPermissions || v.Because == kv.ReasonRoot) {
				a.Errorf("%s: AccessTokenStore.Can for %v access returned %+v, %v", name, access, v, err)
			}
		}
	}
}

// Invalid requests for tokens are rejected.
func accessRefused(a *tokenEnv) {
	_, id := a.create(kv.NewAccessToken{Name: "taken"})
	other, err := kv.ParseSecretToken(kv.NewSecretToken())
	if err != nil {
		a.Fatal(err)
	}
	for name, c := range map[string]struct {
		token kv.NewAccessToken
		want  *kv.Error
	}{
		"existing ID":                   {kv.NewAccessToken{ID: id}, kv.ErrTokenExists},
		"existing name":                 {kv.NewAccessToken{ID: other, Name: "taken"}, kv.ErrTokenExists},
		"unknown role":                  {kv.NewAccessToken{ID: other, Roles: []string{"unknown"}}, kv.ErrRoleNotFound},
		"empty key":                     {kv.NewAccessToken{ID: other, Permissions: []kv.Permission{{}}}, kv.ErrInvalidAuthManagement},
		"negative TTL":                  {kv.NewAccessToken{ID: other, TTL: -time.Second}, kv.ErrInvalidTTL},
		"TTL too large":                 {kv.NewAccessToken{ID: other, TTL: kv.MaxTTL + time.Millisecond}, kv.ErrTTLTooLarge},
		"control character in the name": {kv.NewAccessToken{ID: other, Name: "a\nb"}, &kv.Error{Code: kv.InvalidArgument}},
	} {
		_, _, err := a.store.CreateToken(a.ctx, c.token)
		if kv.CodeOf(err) != c.want.Code || c.want.Message != "" && !errors.Is(err, c.want) {
			a.Errorf("%s: error %v, want %v", name, err, c.want)
		}
	}
	_, err = a.store.RevokeAccessToken(a.ctx, other)
	a.wantError("revoke an unknown token", err, kv.ErrTokenNotFound)
	v, err := a.store.Can(a.ctx, kv.AccessQuery{Token: other, Key: []byte("k")})
	if err != nil || v.Allowed || v.Because != kv.ReasonUnknownCaller {
		a.Errorf("AccessTokenStore.Can for an unknown token returned %+v, %v", v, err)
	}
	reads, writes := a.tryAccess(kv.WithTokenID(a.ctx, other), "k", "")
	for _, answers := range []map[string]error{reads, writes} {
		for what, err := range answers {
			a.wantError(what+" with an unknown token", err, kv.ErrInvalidAuthToken)
		}
	}
}

// accessList tests the listing of access tokens. A caller that may manage tokens sees all of them,
// sorted by name. Other callers see only their own token.
func accessList(a *tokenEnv) {
	a.create(kv.NewAccessToken{Name: "zebra"})
	ctx, id := a.create(kv.NewAccessToken{Name: "ant"})
	list, h, err := a.store.AccessTokens(a.root)
	if err != nil || h.Revision == 0 {
		a.Fatalf("list the tokens: header %+v, %v", h, err)
	}
	names := make([]string, len(list))
	for i := range list {
		names[i] = list[i].Name
	}
	named := slices.Index(append(names, ""), "")
	if !slices.IsSorted(names[:named]) || slices.ContainsFunc(names[named:], func(s string) bool { return s != "" }) || names[0] != "ant" {
		a.Errorf("access tokens in the wrong order: %q", names)
	}
	if list, _, err = a.store.AccessTokens(ctx); err != nil || len(list) != 1 || list[0].ID != id {
		a.Errorf("an access token that may not manage tokens must see only itself in the list of tokens; got %+v (error %v)", list, err)
	}
	_, _, err = a.store.AccessTokens(kv.WithCaller(a.ctx, kv.Caller{}))
	a.wantError("list as an anonymous caller", err, kv.ErrUserEmpty)
}

// watch starts a watch in the background. The first channel signals that the watch has started, and
// the second receives its final error.
func (a *tokenEnv) watch(ctx context.Context, key string) (began <-chan struct{}, done <-chan error) {
	begins, ends := make(chan struct{}, 1), make(chan error, 1)
	go func() {
		for _, err := range a.store.Watch(ctx, kv.WatchRequest{Key: []byte(key)}) {
			if err != nil {
				ends <- err
				return
			}
			select {
			case begins <- struct{}{}:
			default:
			}
		}
		ends <- nil
	}()
	return begins, ends
}

// accessRevoke tests that revoking a token takes effect at once. The next call with the token must
// fail. Watches opened with the token must end, even if no key changes.
func accessRevoke(a *tokenEnv) {
	ctx, id := a.create(kv.NewAccessToken{Roles: []string{"reader"}})
	began, done := a.watch(ctx, "r/1")
	select {
	case <-began:
	case err := <-done:
		a.Fatalf("the watch ended before the token was revoked: %v", err)
	}
	a.must(a.store.RevokeAccessToken(a.root, id))
	_, err := a.store.Range(ctx, kv.Range{Key: []byte("r/1")})
	a.wantError("range", err, kv.ErrInvalidAuthToken)
	_, err = kv.Put(ctx, a.store, []byte("r/1"), "v")
	a.wantError("put", err, kv.ErrInvalidAuthToken)
	a.wantError("end of the watch", <-done, kv.ErrInvalidAuthToken)
}

// accessExpire tests that the expiry of an access token ends its watches, even if no key changes.
// Other tokens must remain valid.
func accessExpire(a *tokenEnv) {
	long, _ := a.create(kv.NewAccessToken{Roles: []string{"reader"}, TTL: time.Hour})
	short, _ := a.create(kv.NewAccessToken{Roles: []string{"reader"}, TTL: 2 * time.Second})
	_, done := a.watch(short, "r/1")
	if a.opts.Advance != nil {
		a.opts.Advance(a.store, 3*time.Second)
	}
	a.wantError("end of the watch", <-done, kv.ErrInvalidAuthToken)
	_, err := a.store.Range(short, kv.Range{Key: []byte("r/1")})
	a.wantError("range", err, kv.ErrInvalidAuthToken)
	_, err = a.store.Range(long, kv.Range{Key: []byte("r/1")})
	a.wantError("range with a token that has not expired", err, nil)
}

// A caller that manages users and tokens must not be able to gain the role root.
func accessManager(a *tokenEnv) {
	ctx, _ := a.create(kv.NewAccessToken{Name: "manager", Roles: []string{kv.AuthAdminRole}})
	id, err := kv.ParseSecretToken(kv.NewSecretToken())
	if err != nil {
		a.Fatal(err)
	}
	_, _, err = a.store.CreateToken(ctx, kv.NewAccessToken{ID: id, Roles: []string{kv.RootName}})
	a.wantError("create a token with the role root", err, kv.ErrPermissionDenied)
	_, err = a.store.RevokeAccessToken(ctx, *kv.TokenIDOf(a.root))
	a.wantError("revoke a token with the role root", err, kv.ErrPermissionDenied)
	_, err = a.store.DisableAuth(ctx)
	a.wantError("disable authentication", err, kv.ErrPermissionDenied)
	_, err = a.store.AddUser(ctx, kv.NewUser{Name: kv.RootName, NoPassword: true})
	a.wantError("add the user root", err, kv.ErrPermissionDenied)
	_, err = a.store.Compact(ctx, 1)
	a.wantError("compact", err, kv.ErrPermissionDenied)
	_, _, err = a.store.CreateToken(ctx, kv.NewAccessToken{ID: id, Roles: []string{"reader"}})
	a.wantError("create a token", err, nil)
	_, err = a.store.RevokeAccessToken(ctx, id)
	a.wantError("revoke a token", err, nil)
}

// The last root token without a TTL cannot be revoked, even if a root token with a TTL exists.
func accessLastRoot(a *tokenEnv) {
	list, _, err := a.store.AccessTokens(a.root)
	if err != nil {
		a.Fatal(err)
	}
	boss := *kv.TokenIDOf(a.root)
	for i := range list {
		if slices.Contains(list[i].Roles, kv.RootName) && list[i].ID != boss {
			a.must(a.store.RevokeAccessToken(a.root, list[i].ID))
		}
	}
	a.create(kv.NewAccessToken{Name: "temporary", Roles: []string{kv.RootName}, TTL: time.Hour})
	_, err = a.store.RevokeAccessToken(a.ctx, boss)
	a.wantError("revoke the last token with the role root", err, kv.ErrLastRoot)
	a.create(kv.NewAccessToken{Name: "successor", Roles: []string{kv.RootName}})
	a.must(a.store.RevokeAccessToken(a.ctx, boss))
}
