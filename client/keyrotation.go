package client

import (
	"context"
	"crypto/tls"
	"time"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/kv"
)

// RotateKeys performs the next step of the rotation of the cluster's keys. The caller needs the role root. Repeat the call until the
// step in the result is [kv.KeysInTransition] or [kv.KeysChecked]. Set r.Start only until a call has performed a step.
func (c *Client) RotateKeys(ctx context.Context, r kv.KeyRotation) (kv.KeyRotationResult, error) {
	result, err := send(ctx, c, &wire.RotateKeys, wire.KeyRotation(r))
	return kv.KeyRotationResult(result), err
}

// authoritiesInterval is the time between two calls of learnAuthorities.
const authoritiesInterval = 5 * time.Minute

// learnAuthorities opens and closes a TLS connection, because the TLS configuration of a profile adopts a new certificate authority
// only during a handshake. Without it, a client whose connections outlast the transition period of a key rotation would miss the new
// authority.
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
