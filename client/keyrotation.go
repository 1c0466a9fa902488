package client

import (
	"context"
	"crypto/tls"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/kv"
)

// RotateKeys performs one step of replacing the cluster's cryptographic keys; see [kv.KeyRotation].
// It needs the role root.
//
// To rotate the keys, call it repeatedly. Set r.Start at first, and clear it once a call has
// performed a step. Stop when the result is [kv.KeysInTransition] or [kv.KeysChecked].
func (c *Client) RotateKeys(ctx context.Context, r kv.KeyRotation) (kv.KeyRotationResult, error) {
	result, err := send(ctx, c, &wire.RotateKeys, wire.KeyRotation(r))
	return kv.KeyRotationResult(result), err
}

// authoritiesInterval is how often the client checks whether the cluster has a new certificate
// authority; see learnAuthorities.
const authoritiesInterval = 5 * time.Minute

// learnAuthorities makes an extra TLS handshake, in case the cluster has a new certificate
// authority (CA). The client learns of CAs only in handshakes. Without a handshake during a key
// rotation, it would never trust the new CA.
func (c *Client) learnAuthorities(ctx context.Context) {
	cfg := c.cfg.tls()
	if cfg == nil || cfg.ServerName != certs.MemberName {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, c.cfg.DialTimeout)
	defer cancel()
	candidates := append([]*endpoint{c.current.Load()}, c.endpoints()...)
	usable := slices.IndexFunc(candidates, func(e *endpoint) bool { return !e.obsolete.Load() && !strings.HasPrefix(e.target, "unix:") })
	if usable < 0 {
		return
	}
	raw, err := candidates[usable].dialTarget(ctx, c.cfg.DialTimeout)
	if err != nil {
		return
	}
	conn := tls.Client(raw, cfg)
	defer conn.Close()
	_ = conn.HandshakeContext(ctx) // the next interval brings another attempt
}
