package access

import (
	"context"
	"errors"
	"regexp"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/layout/revokedkey"
	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

var _ kv.AccessTokenStore = (*Access)(nil)

func (a *Access) CreateToken(ctx context.Context, t kv.NewAccessToken) (kv.AccessToken, kv.Header, error) {
	switch {
	case t.TTL < 0:
		return kv.AccessToken{}, kv.Header{}, kv.ErrInvalidTTL
	case t.TTL > kv.MaxTTL:
		return kv.AccessToken{}, kv.Header{}, kv.ErrTTLTooLarge
	case a.claimsMachine(ctx, &t):
		return kv.AccessToken{}, kv.Header{}, errMachineLabel
	}
	encode := machine.EncodeCreateAccessToken
	if t.Machine != "" {
		encode = machine.EncodeMachineToken
	}
	h, err := a.host.Path.Write(ctx, func(dst []byte) []byte { return encode(dst, &t) })
	if err != nil {
		return kv.AccessToken{}, kv.Header{}, err
	}
	created, ok := a.host.Machine.AuthTables().AccessToken(t.ID)
	if !ok {
		return kv.AccessToken{}, h, kv.ErrTokenNotFound // it was revoked immediately
	}
	// The state machine records no expiry of what it takes for a join token, so record it in
	// advance.
	if created.IsJoinToken() && !isInvitation(&created) {
		err = a.recordRevocation(ctx, t.ID)
	}
	return withRealExpiry(a.host.Machine.AuthTables(), h.Time, created)[0], h, err
}

var invitationName = regexp.MustCompile(`^` + kv.JoinTokenPrefix + `[0-9a-f]{8}-[0-9]+$`)

// isInvitation reports whether t has a name as 'concord cluster invite' generates it. Such a token
// has no secret that --root-token-file accepts.
func isInvitation(t *kv.AccessToken) bool {
	return t.IsJoinToken() && invitationName.MatchString(t.Name)
}

var errMachineLabel = kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "only the cluster can create the root token of a machine"),
	"specify no machine, and a name that does not start with "+kv.MachineTokenPrefix)

// claimsMachine reports whether a client asks for a token that would count as that of a machine.
// An offboarding would keep such a token.
func (a *Access) claimsMachine(ctx context.Context, t *kv.NewAccessToken) bool {
	caller := kv.CallerOf(ctx)
	if caller == nil {
		return false
	}
	stored := kv.AccessToken{Name: t.Name, Roles: t.Roles, Machine: t.Machine, Expires: kv.Time(0).Add(t.TTL)}
	stored.Creator = caller.User
	return stored.MachineName() != ""
}

func (a *Access) AccessTokens(ctx context.Context) ([]kv.AccessToken, kv.Header, error) {
	var own *kv.AccessToken
	t, h, err := a.readAuth(ctx, func(s auth.Subject) (err error) {
		own, err = s.CheckReadAccessTokens()
		return err
	})
	h.Time = max(h.Time, a.host.Machine.TimeAt(time.Now())) // in an idle cluster, the last entry can be old
	switch {
	case err != nil:
		return nil, kv.Header{}, err
	case own != nil: // the caller may read only its own token
		return withRealExpiry(t, h.Time, *own), h, nil
	}
	return withRealExpiry(t, h.Time, t.AccessTokens()...), h, nil
}

func (a *Access) RevokeAccessToken(ctx context.Context, id kv.TokenID) (kv.Header, error) {
	return a.restrict(ctx, nil, restriction{Token: id})
}

// recordRevocation writes a key that marks a root token as revoked; see [revokedkey.Of].
//
// Call it before revoking the token, so that a crash cannot leave the revocation unrecorded. The
// key has no effect while the token exists.
func (a *Access) recordRevocation(ctx context.Context, id kv.TokenID) error {
	var permitted bool
	tables, _, err := a.readAuth(ctx, func(s auth.Subject) error {
		permitted = s.IsRoot()
		return nil
	})
	if err != nil {
		return err
	}
	token, _ := tables.AccessToken(id)
	fitsRootTokenFile := tables.AccessTokenIsRoot(id) && !isInvitation(&token)
	if !permitted || !fitsRootTokenFile {
		return nil
	}
	own, cancel := context.WithCancel(context.Background()) // without the caller and the request ID in ctx
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	_, err = a.host.Put(own, revokedkey.Of(id), "")
	if err == nil || kv.CodeOf(err) == kv.Unavailable {
		return err
	}
	// Log the error instead of returning it. Revoking a token must be possible even if the disk or
	// the memory is full.
	a.host.Log.Warn(logged.RevocationUnstored,
		"token", id, "error", err)
	return ctx.Err()
}

func (a *Access) Can(ctx context.Context, q kv.AccessQuery) (kv.AccessDecision, error) {
	switch {
	case q.Access > kv.ReadWriteAccess:
		return kv.AccessDecision{}, kv.Errorf(kv.InvalidArgument, "invalid access %d: must be read, write or both", q.Access)
	case len(q.Key) == 0:
		return kv.AccessDecision{}, kv.ErrEmptyKey
	}
	t, h, err := a.readAuth(ctx, func(s auth.Subject) error { return s.CheckExplain(&q) })
	if err != nil {
		return kv.AccessDecision{}, err
	}
	if q.User == "" && Expired(a.host.Machine, q.Token.Mark()) {
		q.Token = kv.TokenID{} // no token has this ID
	}
	d := t.Explain(&q)
	d.Header = h
	return d, nil
}

// Bootstrap enables authentication and creates an access token with the role "root". If
// authentication was ever configured before, Bootstrap changes nothing and returns false. After an
// error, the change may have been made or not, and it is safe to call Bootstrap again. Bootstrap
// does not check the rights of the caller.
func (a *Access) Bootstrap(ctx context.Context, id kv.TokenID) (done bool, err error) {
	_, err = a.host.Path.Write(kv.WithoutCaller(ctx), func(dst []byte) []byte { return machine.EncodeBootstrapAuth(dst, id) })
	if errors.Is(err, kv.ErrAuthSetUp) {
		return false, nil // possibly by an earlier call whose response was lost
	}
	return err == nil, err
}

// EnsureRootToken makes sure that the access token id exists, has the role root and does not
// expire. An operator needs it after the loss of all other root tokens. It does not check the
// rights of the caller.
func (a *Access) EnsureRootToken(ctx context.Context, id kv.TokenID) error {
	_, err := a.host.Path.Write(kv.WithoutCaller(ctx), func(dst []byte) []byte { return machine.EncodeEnsureRootToken(dst, id) })
	return err
}
