package adminapi

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/setup/invitation"
	"github.com/concord-kv/concord/kv"
)

const (
	// maxClockDifference is how far the clock of a joining machine may differ from this member's
	// clock. New certificates are backdated by one hour, so the limit must be well below that.
	maxClockDifference = 10 * time.Minute
	// quorumTimeout is the time for which a request waits for a leader.
	quorumTimeout = 3 * time.Second
	maxNameBytes  = 100
)

// JoinKeys contains the secrets and settings that a member sends to new members. The type JoinKeys
// of package server documents the fields.
type JoinKeys struct {
	Cluster                            string
	Secrets, Authorities, AuthorityKey string
	Settings                           map[string]string
	Refusal                            string
}

// JoinConfig configures the routes.
type JoinConfig struct {
	Cluster      kv.Cluster
	Capabilities kv.Capabilities
	// Keys returns the current keys.
	Keys   func() (JoinKeys, error)
	Logger *slog.Logger
	Doctor wiring.Doctor // can be nil
}

// JoinRoutes returns the routes.
func JoinRoutes(c JoinConfig) []httpapi.Route {
	return []httpapi.Route{httpapi.Bind(&wire.GetIdentity, c.identity), httpapi.BindRequest(&wire.Join, c.join)}
}

func (c *JoinConfig) identity(context.Context, *wire.None) (wire.Identity, error) {
	keys, err := c.Keys()
	if err != nil {
		return wire.Identity{}, c.keysError(err)
	}
	out := wire.Identity{Cluster: c.Cluster.Status().Cluster.String(), Name: keys.Cluster, NoJoin: keys.Refusal}
	out.Time = time.Now().UnixMilli()
	if keys.Authorities == "" {
		return out, nil
	}
	authority, err := certs.Keys{Authorities: keys.Authorities, Key: keys.AuthorityKey}.Authority()
	if err != nil {
		return wire.Identity{}, c.keysError(err)
	}
	pin := authority.Pin()
	out.Authorities, out.Pin, out.AuthorityExpires = keys.Authorities, hex.EncodeToString(pin[:]), authority.Expires().Unix()
	return out, nil
}

func (c *JoinConfig) keysError(err error) error {
	c.Logger.Error("cannot read the keys of the cluster", "error", err)
	return kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "the member cannot read its keys; nothing was done"), "read the log of the member")
}

// join sends the cluster's secrets to a machine that has a join token. A token has a limited number
// of uses. A request consumes one only after it has passed all checks, so that the user can correct
// a mistake and try again.
func (c *JoinConfig) join(r *httpapi.Request, body *wire.JoinRequest) (out wire.JoinResponse, err error) {
	defer func() {
		if code := kv.CodeOf(err); code == kv.Unauthenticated || code == kv.FailedPrecondition || code == kv.Exists {
			// These errors contain only times, and the names and addresses of members.
			err = diagnosis.WithPublicCause(err, fmt.Sprintf("%.250v", err), kv.NextStep(err))
		}
	}()
	ctx := kv.WithoutCaller(r.Context())
	token, rootToken, err := c.checkRequest(body)
	if err != nil {
		return out, err
	}
	unused, err := c.unusedEntries(ctx, &token)
	if err != nil {
		return out, err
	}
	keys, err := c.keysFor(&token)
	if err != nil {
		return out, err
	}
	members, err := c.checkName(ctx, body.Name)
	if err == nil {
		err = checkPeerAddrs(ctx, body, members)
	}
	if c.Doctor != nil && kv.CodeOf(err) != kv.InvalidArgument { // the list of addresses can be too long
		c.Doctor.NoteJoin(kv.Member{Name: body.Name, PeerAddrs: body.PeerAddrs}, err)
	}
	if err != nil {
		return out, err
	}
	release, err := c.reserveName(ctx, body, unused)
	if err != nil {
		return out, err
	}
	if err := c.consume(ctx, unused); err != nil {
		release()
		return out, err
	}
	if err := c.addRootToken(ctx, rootToken, body.Name); err != nil {
		// The request is partly done: it has already spent one use of the join token. Therefore
		// wrap kv.ErrUnavailable, which tells the client that the outcome is unknown.
		return out, fmt.Errorf("register the root token of %s: %v: %w", body.Name, err, kv.ErrUnavailable)
	}
	c.Logger.Info("sent the keys of the cluster to a machine with a join token", "name", body.Name, "address", r.RemoteAddr)
	return wire.JoinResponse{
		Name: keys.Cluster, Secrets: keys.Secrets, Authorities: keys.Authorities, AuthorityKey: keys.AuthorityKey,
		Members: members, Settings: keys.Settings,
	}, nil
}

const newToken = "run 'concord cluster invite' on a member for a new token"

// keysFor returns the cluster's secrets for a host that joins with the given token.
func (c *JoinConfig) keysFor(token *invitation.Token) (JoinKeys, error) {
	keys, err := c.Keys()
	if err != nil {
		return JoinKeys{}, c.keysError(err)
	}
	if keys.Refusal != "" {
		return JoinKeys{}, kv.Errorf(kv.FailedPrecondition, "the member accepts no join tokens: %s", keys.Refusal)
	}
	authority, err := certs.Keys{Authorities: keys.Authorities, Key: keys.AuthorityKey}.Authority()
	if err != nil {
		return JoinKeys{}, c.keysError(err)
	}
	// Reject a join token that was created for an earlier CA, by comparing the hashes (pins) of the
	// CAs. A client cannot alter token.Pin without invalidating the token; see
	// [invitation.Token.Entries].
	if authority.Pin() != token.Pin {
		return JoinKeys{}, kv.WithNextStep(kv.Errorf(kv.Unauthenticated, "the join token belongs to an authority that was replaced"), newToken)
	}
	return keys, nil
}

// checkRequest validates a join request as far as this is possible without contacting another
// member.
func (c *JoinConfig) checkRequest(r *wire.JoinRequest) (token invitation.Token, rootToken kv.TokenID, err error) {
	if c.Capabilities.Auth == nil || c.Capabilities.AccessTokens == nil || c.Capabilities.ClusterAdmin == nil {
		return token, rootToken, kv.ErrUnsupported
	}
	if token, err = invitation.ParseToken(r.Token); err != nil {
		return token, rootToken, err
	}
	if rootToken, err = wire.ToTokenID(r.RootToken); err != nil {
		return token, rootToken, err
	}
	// Check the join token's expiry against the wall clock. The store expires tokens too, but its
	// clock stops while the cluster is down.
	now, other := time.Now(), time.Unix(r.Time, 0)
	switch {
	case r.Name == "" || len(r.Name) > maxNameBytes || strings.ContainsFunc(r.Name, unicode.IsControl):
		err = kv.Errorf(kv.InvalidArgument, "invalid member name: must be 1 to %d bytes of printable text", maxNameBytes)
	case token.Cluster != c.Cluster.Status().Cluster:
		err = kv.WithNextStep(kv.Errorf(kv.FailedPrecondition,
			"the join token belongs to another cluster ID; the cluster was restored or created again"), newToken)
	case now.Sub(other).Abs() > maxClockDifference:
		err = kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "a clock is wrong: the new machine has %s, and the member has %s",
			formatTime(other), formatTime(now)), "correct the clock, for example with 'timedatectl set-ntp true', and repeat the command")
	case now.After(token.Expires):
		err = kv.WithNextStep(kv.Errorf(kv.Unauthenticated, "the join token expired at %s", formatTime(token.Expires)), newToken)
	}
	return token, rootToken, err
}

func formatTime(t time.Time) string { return t.UTC().Format(time.DateTime + " MST") }

var errUsedUp = kv.WithNextStep(kv.Errorf(kv.Unauthenticated, "the join token is used up or was revoked"), newToken)

// unusedEntries returns one ID for each remaining use of a join token. The cluster stores each
// remaining use as an access token.
func (c *JoinConfig) unusedEntries(ctx context.Context, token *invitation.Token) (unused []kv.TokenID, err error) {
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	for _, id := range token.Entries() {
		d, err := c.Capabilities.AccessTokens.Can(ctx, kv.AccessQuery{Token: id, Access: kv.ReadAccess, Key: []byte{0}})
		if err != nil {
			return nil, errNoMajority
		}
		// Accept this access token as part of the join token only if it has the root role.
		// Otherwise, any user who may create access tokens (role concord:auth) could forge a join
		// token.
		if d.Because == kv.ReasonRoot {
			unused = append(unused, id)
		}
	}
	if len(unused) == 0 {
		return nil, errUsedUp
	}
	return unused, nil
}

// errNoMajority rejects a join request while the cluster has no quorum. It must not wrap
// [kv.ErrUnavailable], which means "outcome unknown". The client would then assume that its join
// token may have been used.
var errNoMajority = kv.WithNextStep(kv.Errorf(kv.Unavailable, "the member cannot reach a majority of the voters"),
	"follow the advice of 'concord cluster status', and repeat the command")

// checkName checks that no running member has the given name, and returns the members of the
// cluster.
func (c *JoinConfig) checkName(ctx context.Context, name string) (members []wire.Member, err error) {
	o, err := c.Capabilities.ClusterAdmin.Overview(ctx)
	if err != nil {
		return nil, errNoMajority
	}
	// Reject the name if a member that is up already has it. The name of a member that is down is
	// allowed, so that the new member can replace it.
	if slices.ContainsFunc(o.Members, func(m kv.MemberOverview) bool { return m.Name == name && m.Up() }) {
		running := &kv.Error{Code: kv.Exists, Message: "a running member already has the name " + name, Err: kv.ErrMemberExists}
		return nil, kv.WithNextStep(running, "repeat the command with --name and another name")
	}
	for i := range o.Members {
		members = append(members, wire.FromMember(&o.Members[i].Member))
	}
	return members, nil
}

// asInvitation runs the callback with the permissions of a join token (an invitation). The IDs in
// "unused" identify the token's remaining uses.
func (c *JoinConfig) asInvitation(ctx context.Context, unused []kv.TokenID, change func(context.Context, kv.TokenID) error) error {
	// The cluster stores one access token for each remaining use of the join token. Find one that
	// is still valid.
	for _, id := range unused {
		caller, err := c.Capabilities.Auth.TokenCaller(ctx, id)
		if err == nil {
			err = change(kv.WithCaller(ctx, caller), id)
		}
		if !errors.Is(err, kv.ErrTokenNotFound) && kv.CodeOf(err) != kv.Unauthenticated {
			return err
		}
	}
	return errUsedUp
}

// consume spends one of the remaining uses of a join token.
func (c *JoinConfig) consume(ctx context.Context, unused []kv.TokenID) error {
	err := c.asInvitation(ctx, unused, func(ctx context.Context, id kv.TokenID) error {
		// Spend one use of the join token by revoking the access token that represents this use.
		// Only one request can revoke it, so no use is spent twice.
		_, err := c.Capabilities.AccessTokens.RevokeAccessToken(ctx, id)
		return err
	})
	if err != nil && kv.CodeOf(err) != kv.Unauthenticated {
		return fmt.Errorf("consume the join token: %v: %w", err, kv.ErrUnavailable)
	}
	return err
}

func (c *JoinConfig) addRootToken(ctx context.Context, id kv.TokenID, member string) error {
	// Let the audit log show the cluster itself as the creator of this root token. An earlier audit
	// record already shows which join token was used.
	ctx = kv.WithAuthor(ctx, kv.Author{Interface: kv.InterfaceCluster})
	token := kv.NewAccessToken{ID: id, Name: kv.MachineTokenPrefix + member, Roles: []string{kv.RootName}, Machine: member}
	_, _, err := c.Capabilities.AccessTokens.CreateToken(ctx, token)
	if errors.Is(err, kv.ErrTokenExists) { // an earlier machine had this name
		token.Name += "-" + id.String()
		_, _, err = c.Capabilities.AccessTokens.CreateToken(ctx, token)
	}
	return err
}
