package authapi

import (
	"cmp"
	"context"
	"slices"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// tables returns all users and roles at one moment. The read is linearizable.
func (a *api) tables(ctx context.Context) (kv.AuthView, error) {
	caps := &a.Capabilities
	if caps.Auth == nil || caps.Image == nil {
		return kv.AuthView{}, errUnsupported()
	}
	if _, _, err := caps.Auth.Users(ctx); err != nil { // checks the right, and brings the member up to date
		return kv.AuthView{}, err
	}
	view := caps.Image()
	defer view.Close()
	return view.Auth, nil
}

func (a *api) users(ctx context.Context, _ *wire.None) (wire.Users, error) {
	all, err := a.tables(ctx)
	out := wire.Users{Users: make([]wire.User, len(all.Users))}
	for i, u := range all.Users {
		out.Users[i] = wire.User{Name: u.Name, Roles: append([]string{}, u.Roles...), NoPassword: u.NoPassword}
	}
	return out, err
}

func (a *api) roles(ctx context.Context, _ *wire.None) (wire.Roles, error) {
	all, err := a.tables(ctx)
	out := wire.Roles{Roles: make([]wire.Role, len(all.Roles))}
	for i := range all.Roles {
		out.Roles[i] = wire.FromRole(&all.Roles[i])
	}
	return out, err
}

// access is a set of the two kinds of access.
type access uint8

const (
	read access = 1 << iota
	write
)

func (a access) String() string { return [...]string{"", "read", "write", "readwrite"}[a] }

func accessTo(key []byte, permissions []kv.Permission) (a access) {
	for _, p := range permissions {
		if kv.InRange(key, p.Key, p.End) {
			a |= [...]access{kv.ReadAccess: read, kv.WriteAccess: write, kv.ReadWriteAccess: read | write}[p.Access]
		}
	}
	return a
}

func (a *api) readers(r *httpapi.Request, _ *wire.None) (out wire.Readers, err error) {
	key := []byte(r.Params.Text("key"))
	switch {
	case len(key) == 0:
		return out, kv.ErrEmptyKey
	case a.Capabilities.AccessTokens == nil:
		return out, errUnsupported()
	}
	all, err := a.tables(r.Context())
	if err != nil {
		return out, err
	}
	tokens, _, err := a.Capabilities.AccessTokens.AccessTokens(r.Context())
	if err != nil {
		return out, err
	}
	ofRole := map[string]access{}
	for _, role := range all.Roles {
		ofRole[role.Name] = accessTo(key, role.Permissions)
	}
	ofRole[kv.RootName] = read | write
	out.Readers = []wire.Reader{}
	add := func(kind, name string, roles []string, sum access) {
		roles = slices.DeleteFunc(append([]string{}, roles...), func(role string) bool { return ofRole[role] == 0 })
		for _, role := range roles {
			sum |= ofRole[role]
		}
		if sum != 0 {
			out.Readers = append(out.Readers, wire.Reader{Kind: kind, Name: name, Access: sum.String(), Roles: roles})
		}
	}
	for _, u := range all.Users {
		add("user", u.Name, u.Roles, 0)
	}
	for _, t := range tokens {
		add("token", cmp.Or(t.Name, t.ID.String()), t.Roles, accessTo(key, t.Permissions))
	}
	if a.OIDC != nil {
		for _, rule := range a.OIDC.Store().IssuerRules() {
			add("rule", rule.Name, rule.Roles, 0)
		}
	}
	return out, r.Params.Err()
}
