package access

import (
	"context"
	"errors"

	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/member/password"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

func (a *Access) CheckPassword(ctx context.Context, user, password string) (authRevision uint64, err error) {
	c := a.host.Events.Begin(ctx, new(events.Call), observe.OpAuthenticate)
	authRevision, err = a.checkPassword(ctx, user, password)
	if c != nil {
		a.host.Events.Login(ctx, user, err)
		a.host.Events.End(ctx, c, err)
	}
	return authRevision, err
}

func (a *Access) checkPassword(ctx context.Context, user, secret string) (authRevision uint64, err error) {
	if err := a.host.Path.Barrier(ctx, kv.Strong); err != nil {
		return 0, err
	}
	t := a.host.Machine.AuthTables()
	hash, err := t.Password(user)
	if errors.Is(err, kv.ErrAuthNotEnabled) {
		return 0, err
	}
	_, address := events.ClientOf(ctx)
	login := password.Login{Address: address, User: user, AuthRevision: t.Revision()}
	// Compute the password hash even if the user does not exist. Otherwise a fast response would
	// reveal that the user does not exist.
	match, checkErr := a.host.Passwords.Check(ctx, login, hash, secret)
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

func (a *Access) AddToken(ctx context.Context, t kv.LoginToken) (kv.Header, error) {
	if t.TTL <= 0 {
		return kv.Header{}, kv.ErrInvalidTTL
	}
	if t.TTL > kv.MaxTTL {
		return kv.Header{}, kv.ErrTTLTooLarge
	}
	return a.host.Path.Write(kv.WithoutCaller(ctx), func(dst []byte) []byte { return machine.EncodeAddLoginToken(dst, &t) })
}

func (a *Access) TokenCaller(ctx context.Context, id kv.TokenID) (kv.Caller, error) {
	c, renew, ok := a.findCaller(id)
	if !ok {
		if err := a.host.Path.Barrier(ctx, kv.Strong); err != nil {
			return kv.Caller{}, err
		}
		c, renew, ok = a.findCaller(id)
		if !ok {
			return kv.Caller{}, kv.ErrInvalidAuthToken
		}
	}
	if Expired(a.host.Machine, c.Token) {
		return kv.Caller{}, kv.ErrInvalidAuthToken
	}
	if renew {
		a.renewToken(ctx, id)
	}
	return c, nil
}

// renewToken extends a login token to its full TTL, unless another call is already renewing this
// token. A failed renewal is only logged, because the token is still valid.
func (a *Access) renewToken(ctx context.Context, id kv.TokenID) {
	_, busy := a.renewingTokens.LoadOrStore(id, true)
	if busy {
		return
	}
	defer a.renewingTokens.Delete(id)
	// Use a short timeout, because the renewal of the login token delays the client's request.
	ctx, cancel := context.WithTimeout(ctx, a.host.ElectionTimeout)
	defer cancel()
	_, err := a.host.Path.Propose(kv.WithoutCaller(ctx), writepath.Options{Except: writepath.DuringConflict}, func(dst []byte) []byte {
		return machine.EncodeRenewLoginToken(dst, id)
	})
	if err != nil {
		a.host.Log.Debug("login token not renewed", "error", err)
	}
}

func (a *Access) RevokeToken(ctx context.Context, id kv.TokenID) (kv.Header, error) {
	return a.host.Path.Write(ctx, func(dst []byte) []byte { return machine.EncodeRevokeLoginToken(dst, id) })
}
