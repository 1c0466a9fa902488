package migrate

import (
	"context"
	"maps"
	"slices"

	"github.com/concord-kv/concord/internal/backup/migrate/etcdfile"
	"github.com/concord-kv/concord/kv"
)

type fileAuth struct {
	users map[string]kv.User
	roles map[string]kv.AuthRole
}

// AuthFromFile returns the users and roles of an etcd database file.
func AuthFromFile(f *etcdfile.File) AuthSource {
	a := fileAuth{users: map[string]kv.User{}, roles: map[string]kv.AuthRole{}}
	for _, u := range f.Users {
		a.users[u.Name] = u
	}
	for _, r := range f.Roles {
		a.roles[r.Name] = r
	}
	return a
}

func (a fileAuth) Users(context.Context) ([]string, kv.Header, error) {
	return slices.Sorted(maps.Keys(a.users)), kv.Header{}, nil
}

func (a fileAuth) User(_ context.Context, name string) (kv.User, kv.Header, error) {
	user, ok := a.users[name]
	if !ok {
		return kv.User{}, kv.Header{}, kv.ErrUserNotFound
	}
	return user, kv.Header{}, nil
}

func (a fileAuth) AuthRoles(context.Context) ([]string, kv.Header, error) {
	return slices.Sorted(maps.Keys(a.roles)), kv.Header{}, nil
}

func (a fileAuth) AuthRole(_ context.Context, name string) (kv.AuthRole, kv.Header, error) {
	role, ok := a.roles[name]
	if !ok {
		return kv.AuthRole{}, kv.Header{}, kv.ErrRoleNotFound
	}
	return role, kv.Header{}, nil
}
