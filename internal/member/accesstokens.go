package member

import (
	"context"
	"errors"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

var _ kv.AccessTokenStore = (*Node)(nil)

// WithToken returns a context for calls that are authenticated by an access token.
func WithToken(ctx context.Context, secret string) context.Context {
	id, err := kv.ParseSecretToken(secret)
	if err != nil {
		id = kv.TokenID{} // no token has this ID
	}
	return kv.WithTokenID(ctx, id)
}

// caller returns the client that makes the request in ctx. It returns nil if the request comes from
// the program that embeds this member. An access token in ctx is looked up even if authentication
// is off on this member, because another member may already have enabled authentication.
func (n *Node) caller(ctx context.Context) *kv.Caller {
	c := kv.CallerOf(ctx)
	if c == nil || c.Token != kv.NoTokenMark {
		return c
	}
	return n.tokenCaller(ctx, c)
}

// tokenCaller returns the owner of the access token in ctx. If the token is invalid, it returns c,
// a caller without permissions.
func (n *Node) tokenCaller(ctx context.Context, c *kv.Caller) *kv.Caller {
	if id := kv.TokenIDOf(ctx); id != nil {
		if found, err := n.TokenCaller(ctx, *id); err == nil {
			return &found
		}
	}
	return c
}

func (n *Node) CreateToken(ctx context.Context, t kv.NewAccessToken) (kv.AccessToken, kv.Header, error) {
	switch {
	case t.TTL < 0:
		return kv.AccessToken{}, kv.Header{}, kv.ErrInvalidTTL
	case t.TTL > kv.MaxTTL:
		return kv.AccessToken{}, kv.Header{}, kv.ErrTTLTooLarge
	}
	encode := machine.EncodeCreateAccessToken
	if t.Machine != "" && n.machine.ClusterLevel() >= machine.Level3 {
		encode = machine.EncodeMachineToken
	}
	h, err := n.proposeHeader(ctx, nil, func(dst []byte) []byte { return encode(dst, &t) })
	if err != nil {
		return kv.AccessToken{}, kv.Header{}, err
	}
	if created, ok := n.machine.AuthTables().AccessToken(t.ID); ok {
		return created, h, nil
	}
	return kv.AccessToken{}, h, kv.ErrTokenNotFound // it was revoked immediately
}

func (n *Node) AccessTokens(ctx context.Context) ([]kv.AccessToken, kv.Header, error) {
	var own *kv.AccessToken
	t, h, err := n.readAuth(ctx, func(s auth.Subject) (err error) {
		own, err = s.CheckReadAccessTokens()
		return err
	})
	switch {
	case err != nil:
		return nil, kv.Header{}, err
	case own != nil: // the caller may read only its own token
		return []kv.AccessToken{*own}, h, nil
	}
	return t.AccessTokens(), h, nil
}

func (n *Node) RevokeAccessToken(ctx context.Context, id kv.TokenID) (kv.Header, error) {
	if err := n.recordRevocation(ctx, id); err != nil {
		return kv.Header{}, err
	}
	return n.proposeHeader(ctx, nil, func(dst []byte) []byte { return machine.EncodeRevokeAccessToken(dst, id) })
}

// RevokedTokenKey returns the key that exists after the revocation of a root token without expiry. The
// auth tables cannot distinguish a revoked token from a token that never existed.
func RevokedTokenKey(id kv.TokenID) string { return kv.ReservedPrefix + "revoked/" + id.String() }

// recordRevocation writes the [RevokedTokenKey] if id is a root token without expiry, and the caller
// may revoke it. It runs before the revocation, so that a crash cannot leave a revoked token without
// the key. The key has no effect while the token exists.
func (n *Node) recordRevocation(ctx context.Context, id kv.TokenID) error {
	var permitted bool
	tables, _, err := n.readAuth(ctx, func(s auth.Subject) error {
		permitted = s.IsRoot()
		return nil
	})
	if err != nil {
		return err
	}
	if token, _ := tables.AccessToken(id); !permitted || !tables.AccessTokenIsRoot(id) || token.Expires != 0 {
		return nil
	}
	own, cancel := context.WithCancel(context.Background()) // without the caller and the request ID in ctx
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	_, err = n.Put(own, RevokedTokenKey(id), "")
	if err == nil || kv.CodeOf(err) == kv.Unavailable {
		return err
	}
	// A full store must not prevent a revocation.
	n.log.Warn("cannot record the revocation of a root token; remove the token from --root-token-file on all members",
		"token", id, "error", err)
	return ctx.Err()
}

func (n *Node) Can(ctx context.Context, q kv.AccessQuery) (kv.AccessDecision, error) {
	switch {
	case q.Access > kv.ReadWriteAccess:
		return kv.AccessDecision{}, kv.Errorf(kv.InvalidArgument, "invalid access %d: must be read, write or both", q.Access)
	case len(q.Key) == 0:
		return kv.AccessDecision{}, kv.ErrEmptyKey
	}
	t, h, err := n.readAuth(ctx, func(s auth.Subject) error { return s.CheckExplain(&q) })
	if err != nil {
		return kv.AccessDecision{}, err
	}
	d := t.Explain(&q)
	d.Header = h
	return d, nil
}

// Bootstrap enables authentication and creates an access token with the role "root". If
// authentication was ever configured before, Bootstrap changes nothing and returns false. After an
// error, the change may have been made or not, and it is safe to call Bootstrap again. Bootstrap
// does not check the rights of the caller.
func (n *Node) Bootstrap(ctx context.Context, id kv.TokenID) (done bool, err error) {
	_, err = n.proposeHeader(kv.WithoutCaller(ctx), nil, func(dst []byte) []byte { return machine.EncodeBootstrapAuth(dst, id) })
	if errors.Is(err, kv.ErrAuthSetUp) {
		return false, nil // possibly by an earlier call whose response was lost
	}
	return err == nil, err
}

// EnsureRootToken makes sure that the access token id exists, has the role root and does not expire. An
// operator needs it after the loss of all other root tokens. It does not check the rights of the caller.
func (n *Node) EnsureRootToken(ctx context.Context, id kv.TokenID) error {
	_, err := n.proposeHeader(kv.WithoutCaller(ctx), nil, func(dst []byte) []byte { return machine.EncodeEnsureRootToken(dst, id) })
	return err
}
