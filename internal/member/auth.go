package member

import (
	"context"
	"errors"
	"time"

	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/member/password"
	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

var _ kv.AuthStore = (*Node)(nil)

func (n *Node) Auth() kv.AuthStatus {
	t := n.machine.AuthTables()
	return kv.AuthStatus{Enabled: t.Enabled(), Revision: t.Revision()}
}

func (n *Node) AuthStatus(ctx context.Context) (kv.AuthStatus, error) {
	if err := n.barrier(ctx, kv.Strong); err != nil {
		return kv.AuthStatus{}, err
	}
	s := n.Auth()
	s.Header = n.header()
	return s, nil
}

func (n *Node) header() kv.Header {
	view := n.machine.View()
	defer view.Close()
	return view.Header()
}

func (n *Node) EnableAuth(ctx context.Context) (kv.Header, error) {
	return n.changeAuth(ctx, auth.Change{Op: auth.Enable})
}

func (n *Node) DisableAuth(ctx context.Context) (kv.Header, error) {
	return n.changeAuth(ctx, auth.Change{Op: auth.Disable})
}

func (n *Node) changeAuth(ctx context.Context, c auth.Change) (kv.Header, error) {
	return n.headerCall(ctx, observe.OpAuth, func(dst []byte) []byte { return machine.EncodeAuth(dst, &c) })
}

// Authorize implements [kv.Authorizer]. For the rights to manage the cluster and to create backups,
// Authorize first waits until this member has applied all acknowledged changes. It waits at most
// one election timeout, and then uses the permissions that this member knows. Backups therefore
// remain possible when no majority is reachable.
func (n *Node) Authorize(ctx context.Context, r kv.Right) error {
	err := n.authorize(ctx, r)
	if err != nil {
		n.events.Failed(ctx, 0, err)
	}
	return err
}

// authorize is like [Node.Authorize], but does not report errors to observers. The caller must
// report them with [events.Events.End].
func (n *Node) authorize(ctx context.Context, r kv.Right) error {
	if kv.CallerOf(ctx) == nil {
		return nil
	}
	if r != kv.AnyUser && r != kv.ReadTelemetry {
		short, cancel := context.WithTimeout(ctx, n.cfg.ElectionTimeout)
		_ = n.barrier(short, kv.Strong)
		cancel()
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	s := n.machine.Subject(n.caller(ctx))
	return s.CheckRight(r)
}

func (n *Node) CheckPassword(ctx context.Context, user, password string) (authRevision uint64, err error) {
	c := n.events.Begin(ctx, new(events.Call), observe.OpAuthenticate)
	authRevision, err = n.checkPassword(ctx, user, password)
	if c != nil {
		n.events.Login(ctx, user, err)
		n.events.End(ctx, c, err)
	}
	return authRevision, err
}

func (n *Node) checkPassword(ctx context.Context, user, password string) (authRevision uint64, err error) {
	if err := n.barrier(ctx, kv.Strong); err != nil {
		return 0, err
	}
	t := n.machine.AuthTables()
	hash, err := t.Password(user)
	if errors.Is(err, kv.ErrAuthNotEnabled) {
		return 0, err
	}
	// Compute the password hash even if the user does not exist. Otherwise a fast response would
	// reveal that the user does not exist.
	match, checkErr := n.passwords.Check(ctx, hash, password)
	switch {
	case checkErr != nil:
		return 0, checkErr
	case err != nil:
		return 0, err
	case !match:
		return 0, kv.ErrAuthFailed
	}
	return t.Revision(), nil
}

func (n *Node) AddUser(ctx context.Context, u kv.NewUser) (kv.Header, error) {
	c := auth.Change{Op: auth.AddUser, Name: u.Name, Hash: u.Hash, NoPassword: u.NoPassword}
	// Check the caller's permission first: hashing a password needs much CPU time, and callers
	// without the permission must not cause it.
	if err := n.Authorize(ctx, kv.ManageAuth); err != nil {
		return kv.Header{}, err
	}
	var err error
	switch {
	case u.NoPassword:
	case u.Hash != "":
		err = password.CheckFormat(u.Hash)
	default:
		c.Hash, err = n.passwords.Hash(ctx, u.Password)
	}
	if err != nil {
		return kv.Header{}, err
	}
	return n.changeAuth(ctx, c)
}

func (n *Node) SetPassword(ctx context.Context, name, newPassword string) (kv.Header, error) {
	if err := n.Authorize(ctx, kv.ManageAuth); err != nil {
		return kv.Header{}, err
	}
	c := auth.Change{Op: auth.SetPassword, Name: name}
	if newPassword != "" {
		var err error
		if c.Hash, err = n.passwords.Hash(ctx, newPassword); err != nil {
			return kv.Header{}, err
		}
	}
	return n.changeAuth(ctx, c)
}

// readAuth returns the users and roles after a linearizable read. The function check returns an error if the
// caller may not read them.
func (n *Node) readAuth(ctx context.Context, check func(auth.Subject) error) (*auth.Tables, kv.Header, error) {
	if err := n.barrier(ctx, kv.Strong); err != nil {
		return nil, kv.Header{}, err
	}
	// Read the users and roles first, and check the permission afterwards. A caller whose
	// permission is revoked in the meantime then gets no data.
	t := n.machine.AuthTables()
	return t, n.header(), check(n.machine.Subject(n.caller(ctx)))
}

func (n *Node) User(ctx context.Context, name string) (kv.User, kv.Header, error) {
	t, h, err := n.readAuth(ctx, func(s auth.Subject) error { return s.CheckReadUser(name) })
	if err != nil {
		return kv.User{}, kv.Header{}, err
	}
	u, err := t.User(name)
	return u, h, err
}

func (n *Node) Users(ctx context.Context) ([]string, kv.Header, error) {
	t, h, err := n.readAuth(ctx, func(s auth.Subject) error { return s.CheckRight(kv.ManageAuth) })
	if err != nil {
		return nil, kv.Header{}, err
	}
	return t.Users(), h, nil
}

func (n *Node) DeleteUser(ctx context.Context, name string) (kv.Header, error) {
	return n.changeAuth(ctx, auth.Change{Op: auth.DeleteUser, Name: name})
}

func (n *Node) GrantRole(ctx context.Context, user, role string) (kv.Header, error) {
	return n.changeAuth(ctx, auth.Change{Op: auth.GrantRole, Name: user, Role: role})
}

func (n *Node) RevokeRole(ctx context.Context, user, role string) (kv.Header, error) {
	return n.changeAuth(ctx, auth.Change{Op: auth.RevokeRole, Name: user, Role: role})
}

func (n *Node) AddRole(ctx context.Context, name string) (kv.Header, error) {
	return n.changeAuth(ctx, auth.Change{Op: auth.AddRole, Role: name})
}

func (n *Node) AuthRole(ctx context.Context, name string) (kv.AuthRole, kv.Header, error) {
	t, h, err := n.readAuth(ctx, func(s auth.Subject) error { return s.CheckReadRole(name) })
	if err != nil {
		return kv.AuthRole{}, kv.Header{}, err
	}
	r, err := t.Role(name)
	return r, h, err
}

func (n *Node) AuthRoles(ctx context.Context) ([]string, kv.Header, error) {
	t, h, err := n.readAuth(ctx, func(s auth.Subject) error { return s.CheckRight(kv.ManageAuth) })
	if err != nil {
		return nil, kv.Header{}, err
	}
	return t.Roles(), h, nil
}

func (n *Node) DeleteRole(ctx context.Context, name string) (kv.Header, error) {
	return n.changeAuth(ctx, auth.Change{Op: auth.DeleteRole, Role: name})
}

func (n *Node) GrantPermission(ctx context.Context, role string, p kv.Permission) (kv.Header, error) {
	return n.changeAuth(ctx, auth.Change{Op: auth.GrantPermission, Role: role, Permission: p})
}

func (n *Node) RevokePermission(ctx context.Context, role string, key, end []byte) (kv.Header, error) {
	return n.changeAuth(ctx, auth.Change{Op: auth.RevokePermission, Role: role, Permission: kv.Permission{Key: key, End: end}})
}

func (n *Node) AddToken(ctx context.Context, t kv.LoginToken) (kv.Header, error) {
	if t.TTL <= 0 {
		return kv.Header{}, kv.ErrInvalidTTL
	}
	if t.TTL > kv.MaxTTL {
		return kv.Header{}, kv.ErrTTLTooLarge
	}
	return n.proposeHeader(kv.WithoutCaller(ctx), nil, func(dst []byte) []byte { return machine.EncodeAddLoginToken(dst, &t) })
}

func (n *Node) TokenCaller(ctx context.Context, id kv.TokenID) (kv.Caller, error) {
	hour := auth.Hour(time.Now())
	c, renew, ok := n.machine.TokenCaller(id, hour)
	if !ok {
		if err := n.barrier(ctx, kv.Strong); err != nil {
			return kv.Caller{}, err
		}
		if c, renew, ok = n.machine.TokenCaller(id, hour); !ok {
			return kv.Caller{}, kv.ErrInvalidAuthToken
		}
	}
	if renew {
		n.renewToken(ctx, id)
	}
	return c, nil
}

// renewToken extends a login token to its full TTL, unless another call is already renewing this
// token. A failed renewal is only logged, because the token is still valid.
func (n *Node) renewToken(ctx context.Context, id kv.TokenID) {
	if _, busy := n.renewingTokens.LoadOrStore(id, true); busy {
		return
	}
	defer n.renewingTokens.Delete(id)
	// Use a short timeout, because the client waits until the token is renewed.
	ctx, cancel := context.WithTimeout(ctx, n.cfg.ElectionTimeout)
	defer cancel()
	_, err := n.propose(kv.WithoutCaller(ctx), nil, func(dst []byte) []byte { return machine.EncodeRenewLoginToken(dst, id) })
	if err != nil {
		n.log.Debug("login token not renewed", "error", err)
	}
}

func (n *Node) RevokeToken(ctx context.Context, id kv.TokenID) (kv.Header, error) {
	return n.proposeHeader(ctx, nil, func(dst []byte) []byte { return machine.EncodeRevokeLoginToken(dst, id) })
}
