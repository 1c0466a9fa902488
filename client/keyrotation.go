package client

import (
	"context"
	"crypto/tls"
	"time"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/kv"
)

// RotateKeys advances the rotation of the cluster's cryptographic keys by one step; see [kv.KeyRotation]. The caller needs the role root.
// Repeat the call until the step in the result is [kv.KeysInTransition] or [kv.KeysChecked]. Set r.Start to begin a new rotation, and clear
// it once a call has performed a step.
func (c *Client) RotateKeys(ctx context.Context, r kv.KeyRotation) (kv.KeyRotationResult, error) {
	result, err := send(ctx, c, &wire.RotateKeys, wire.KeyRotation(r))
	return kv.KeyRotationResult(result), err
}

// authoritiesInterval is the time between two calls of learnAuthorities.
const authoritiesInterval = 5 * time.Minute

// learnAuthorities opens and closes a TLS connection, so that the client learns of a new certificate authority of the cluster. The TLS
// configuration from a client profile learns this only during a handshake. A client that opened no new connection during a rotation of the
// cluster's keys would otherwise never trust the new authority.
func (c *Client) learnAuthorities(ctx context.Context) {
	cfg := c.cfg.tls()
	if cfg == nil || cfg.ServerName != certs.MemberName {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, c.cfg.DialTimeout)
	defer cancel()
	if conn, err := (&tls.Dialer{Config: cfg}).DialContext(ctx, "tcp", c.current.Load().target); err == nil {
		_ = conn.Close() // nothing was sent
	}
}
