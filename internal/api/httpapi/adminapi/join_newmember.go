package adminapi

import (
	"context"
	"crypto/sha256"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/sys/resolver"
	"github.com/concord-kv/concord/kv"
)

const (
	// dialTimeout is the timeout for a test connection to a new member. It is long enough for one
	// retransmission of a lost packet.
	dialTimeout = 2 * time.Second
	// maxPeerAddrs is the maximum number of peer addresses that a member can have.
	maxPeerAddrs = 8
	// reservationTTL is how long the name of a joining machine stays reserved. The machine must
	// start its member within this time.
	reservationTTL = time.Minute
)

// checkPeerAddrs returns an error if the cluster would reject the peer addresses of the new member,
// or if this member cannot connect to any of them. The caller must have verified the join token, so
// that unauthenticated clients cannot make this member open connections.
func checkPeerAddrs(ctx context.Context, r *wire.JoinRequest, members []wire.Member) error {
	const otherAddr = "repeat the command with --peer-addr and an address of this machine that the members can reach"
	if len(r.PeerAddrs) > maxPeerAddrs {
		return kv.Errorf(kv.InvalidArgument, "a member can have at most %d peer addresses", maxPeerAddrs)
	}
	for _, m := range members {
		at := slices.IndexFunc(r.PeerAddrs, func(addr string) bool { return slices.Contains(m.PeerAddrs, addr) })
		// Reject an address that belongs to a voter with another name. A learner's address may be
		// reused, because the cluster removes a learner that stays unreachable.
		if at >= 0 && m.Name != r.Name && m.Name != "" && !m.Learner {
			return kv.WithNextStep(kv.Errorf(kv.Exists, "the member %s already has the peer address %s", m.Name, r.PeerAddrs[at]),
				"to replace that member, add --name "+m.Name+", or remove it first; otherwise "+otherAddr)
		}
	}
	if len(r.PeerAddrs) == 0 {
		return nil
	}
	if err := connectAny(ctx, r.PeerAddrs); err != nil {
		return kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "the member cannot connect to the new machine at its peer address: %v", err),
			"open this TCP port in the firewall of the new machine, or "+otherAddr+"; behind NAT, set peer-advertise in the settings")
	}
	return nil
}

// connectAny returns nil if one of the addresses accepts a connection.
func connectAny(ctx context.Context, addrs []string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan error, len(addrs))
	for _, addr := range addrs {
		go func() {
			conn, err := resolver.DialOnce(ctx, addr, dialTimeout)
			if err == nil {
				_ = conn.Close() // nothing was sent
				cancel()
			}
			results <- err
		}()
	}
	var reasons []string
	for range addrs {
		if err := <-results; err != nil {
			reasons = append(reasons, err.Error())
		}
	}
	if len(reasons) < len(addrs) {
		return nil
	}
	return errors.New(strings.Join(reasons, ", "))
}

// reserveName reserves the member name of a joining machine, so that no other machine can take the
// name before the first one is in the member list. To do so, it creates an access token without
// permissions whose name contains the member name. This works as a reservation because token names
// are unique in the cluster. The ID of the token is derived from the machine's peer addresses, so
// that the same machine can repeat its request.
func (c *JoinConfig) reserveName(ctx context.Context, r *wire.JoinRequest, unused []kv.TokenID) (release func(), err error) {
	tokens := c.Capabilities.AccessTokens
	own := kv.NewAccessToken{Name: kv.JoiningTokenPrefix + r.Name, TTL: reservationTTL}
	own.ID = sha256.Sum256([]byte(own.Name + "\n" + strings.Join(r.PeerAddrs, ",")))
	// Flip one bit of the ID, so that nobody can log in with this token. A token's ID is the hash
	// of its secret, and this ID is the hash of a guessable name and addresses. Without the flip,
	// they would work as the secret.
	own.ID[0] ^= 1
	err = c.asInvitation(ctx, unused, func(ctx context.Context, _ kv.TokenID) error {
		_, _, err := tokens.CreateToken(ctx, own)
		return err
	})
	if err == nil {
		// If the revocation fails, the reservation expires.
		return func() { _, _ = tokens.RevokeAccessToken(ctx, own.ID) }, nil
	}
	var all []kv.AccessToken
	if errors.Is(err, kv.ErrTokenExists) {
		all, _, err = tokens.AccessTokens(ctx)
	}
	switch {
	case kv.CodeOf(err) == kv.Unavailable:
		return nil, errNoMajority
	case err != nil:
		return nil, err
	case slices.ContainsFunc(all, func(t kv.AccessToken) bool { return t.Name == own.Name && t.ID != own.ID }):
		return nil, kv.WithNextStep(kv.Errorf(kv.Exists, "another machine has received the name %s within the last minute", r.Name),
			"repeat the command with --name and another name; to replace that machine, repeat the command after a minute")
	}
	return func() {}, nil
}
