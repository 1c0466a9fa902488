package access

import (
	"context"

	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/member/password"
	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

var _ kv.AuthStore = (*Access)(nil)

func (a *Access) Auth() kv.AuthStatus {
	t := a.host.Machine.AuthTables()
	return kv.AuthStatus{Enabled: t.Enabled(), Revision: t.Revision()}
}

func (a *Access) AuthStatus(ctx context.Context) (kv.AuthStatus, error) {
	if err := a.host.Path.Barrier(ctx, kv.Strong); err != nil {
		return kv.AuthStatus{}, err
	}
	s := a.Auth()
	s.Header = a.header()
	return s, nil
}

func (a *Access) EnableAuth(ctx context.Context) (kv.Header, error) {
	return a.changeAuth(ctx, auth.Change{Op: auth.Enable})
}

func (a *Access) DisableAuth(ctx context.Context) (kv.Header, error) {
	return a.changeAuth(ctx, auth.Change{Op: auth.Disable})
}

func (a *Access) changeAuth(ctx context.Context, c auth.Change) (kv.Header, error) {
	return a.host.Path.WriteObserved(ctx, observe.OpAuth, func(dst []byte) []byte { return machine.EncodeAuth(dst, &c) })
}

// restrictUser is like changeAuth, for a change that can end the access of a user.
func (a *Access) restrictUser(ctx context.Context, c auth.Change) (kv.Header, error) {
	call := a.host.Events.Begin(ctx, new(events.Call), observe.OpAuth)
	h, err := a.restrict(ctx, call, restriction{User: &c})
	if call != nil {
		call.Revision = int64(h.Revision)
		a.host.Events.End(ctx, call, err)
	}
	return h, err
}

func (a *Access) AddUser(ctx context.Context, u kv.NewUser) (kv.Header, error) {
	c := auth.Change{Op: auth.AddUser, Name: u.Name, Hash: u.Hash, NoPassword: u.NoPassword}
	// Check the caller's permission first: hashing a password needs much CPU time, and callers
	// without the permission must not cause it.
	if err := a.Authorize(ctx, kv.ManageAuth); err != nil {
		return kv.Header{}, err
	}
	var err error
	switch {
	case u.NoPassword:
	case u.Hash != "":
		err = password.CheckFormat(u.Hash)
	default:
		c.Hash, err = a.host.Passwords.Hash(ctx, u.Password)
	}
	if err != nil {
		return kv.Header{}, err
	}
	return a.changeAuth(ctx, c)
}

func (a *Access) SetPassword(ctx context.Context, name, newPassword string) (kv.Header, error) {
	if err := a.Authorize(ctx, kv.ManageAuth); err != nil {
		return kv.Header{}, err
	}
	c := auth.Change{Op: auth.SetPassword, Name: name}
	if newPassword != "" {
		var err error
		if c.Hash, err = a.host.Passwords.Hash(ctx, newPassword); err != nil {
			return kv.Header{}, err
		}
	}
	// As in etcd, the user root may give up its own password, and use only certificates.
	caller := a.Caller(ctx)
	if name == kv.RootName && caller != nil && caller.User == name {
		return a.changeAuth(ctx, c)
	}
	return a.restrictUser(ctx, c)
}

func (a *Access) User(ctx context.Context, name string) (kv.User, kv.Header, error) {
	t, h, err := a.readAuth(ctx, func(s auth.Subject) error { return s.CheckReadUser(name) })
	if err != nil {
		return kv.User{}, kv.Header{}, err
	}
	u, err := t.User(name)
	return u, h, err
}

func (a *Access) Users(ctx context.Context) ([]string, kv.Header, error) {
	t, h, err := a.readAuth(ctx, func(s auth.Subject) error { return s.CheckRight(kv.ManageAuth) })
	if err != nil {
		return nil, kv.Header{}, err
	}
	return t.Users(), h, nil
}

func (a *Access) DeleteUser(ctx context.Context, name string) (kv.Header, error) {
	return a.restrictUser(ctx, auth.Change{Op: auth.DeleteUser, Name: name})
}

func (a *Access) GrantRole(ctx context.Context, user, role string) (kv.Header, error) {
	return a.changeAuth(ctx, auth.Change{Op: auth.GrantRole, Name: user, Role: role})
}

func (a *Access) RevokeRole(ctx context.Context, user, role string) (kv.Header, error) {
	return a.restrictUser(ctx, auth.Change{Op: auth.RevokeRole, Name: user, Role: role})
}

func (a *Access) AddRole(ctx context.Context, name string) (kv.Header, error) {
	return a.changeAuth(ctx, auth.Change{Op: auth.AddRole, Role: name})
}

func (a *Access) AuthRole(ctx context.Context, name string) (kv.AuthRole, kv.Header, error) {
	t, h, err := a.readAuth(ctx, func(s auth.Subject) error { return s.CheckReadRole(name) })
	if err != nil {
		return kv.AuthRole{}, kv.Header{}, err
	}
	r, err := t.Role(name)
	return r, h, err
}

func (a *Access) AuthRoles(ctx context.Context) ([]string, kv.Header, error) {
	t, h, err := a.readAuth(ctx, func(s auth.Subject) error { return s.CheckRight(kv.ManageAuth) })
	if err != nil {
		return nil, kv.Header{}, err
	}
	return t.Roles(), h, nil
}

func (a *Access) DeleteRole(ctx context.Context, name string) (kv.Header, error) {
	return a.changeAuth(ctx, auth.Change{Op: auth.DeleteRole, Role: name})
}

func (a *Access) GrantPermission(ctx context.Context, role string, p kv.Permission) (kv.Header, error) {
	return a.changeAuth(ctx, auth.Change{Op: auth.GrantPermission, Role: role, Permission: p})
}

func (a *Access) RevokePermission(ctx context.Context, role string, key, end []byte) (kv.Header, error) {
	return a.changeAuth(ctx, auth.Change{Op: auth.RevokePermission, Role: role, Permission: kv.Permission{Key: key, End: end}})
}
