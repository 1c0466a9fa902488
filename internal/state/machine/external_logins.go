package machine

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"time"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/kv"
)

// The commands for external identities need feature level 4.
//
//	trust  = string                                   in the format of package auth
//	login  = id (32 bytes) name issued-at renews (1 byte) n serial…
//	logout = identity

// EncodeTrustChange encodes a command that changes a trusted JWT issuer or a login rule.
func EncodeTrustChange(dst []byte, c *auth.TrustChange) []byte {
	return appendBytes(append(dst, byte(kindTrust), 0), c.Append(nil))
}

// EncodeExternalLogin encodes a command that adds or renews the login of an external identity. Only
// a member itself may propose it, so do not add a caller with [AppendCaller].
func EncodeExternalLogin(dst []byte, l *trust.Login) []byte {
	dst = appendBytes(append(append(dst, byte(kindExternalLogin), 0), l.Token[:]...), l.Name)
	dst = binary.AppendUvarint(dst, uint64(l.IssuedAt))
	dst = binary.AppendUvarint(append(dst, boolByte(l.Renews)), uint64(len(l.Rules)))
	for _, serial := range l.Rules {
		dst = binary.AppendUvarint(dst, serial)
	}
	return dst
}

// EncodeExternalLogout encodes a command that ends the logins of a [trust.Identity].
func EncodeExternalLogout(dst []byte, identity string) []byte {
	return appendBytes(append(dst, byte(kindExternalLogout), 0), identity)
}

func (m *Machine) runTrust(d *decoder) any {
	data := d.bytes()
	c, ok := auth.DecodeTrustChange(data)
	if d.end() != nil || !ok {
		return nil
	}
	next, err := m.AuthTables().WithTrust(&c, &m.access.caller)
	if err := cmp.Or(m.requireLevel(Level4, "an issuer"), err); err != nil {
		return err
	}
	m.applied.hash.bytes(data)
	m.access.set(next, m.access.tokens)
	switch i, r := &c.Issuer, &c.Rule; c.Op {
	case auth.SetIssuer:
		m.audit("issuer set", i.Name, fmt.Sprintf("URL %q, audience %q, keys from %q", i.URL, i.Audience, cmp.Or(i.KeysURL, "Kubernetes")))
	case auth.DeleteIssuer:
		m.audit("issuer delete", i.Name, "")
	case auth.SetRule:
		m.audit("rule set", r.Name, fmt.Sprintf("issuer %q, claims %q, roles %q, TTL %v", r.Issuer, r.Claims, r.Roles, r.TTL))
	case auth.DeleteRule:
		m.audit("rule delete", r.Name, "")
	}
	return m.headerResult()
}

func (m *Machine) runExternalLogin(d *decoder) any {
	var l trust.Login
	data := d.data
	copy(l.Token[:], d.take(uint64(len(l.Token))))
	l.Name = string(d.bytes())
	l.IssuedAt = int64(d.uint())
	l.Renews = d.byte() == 1
	for n := d.count(1); n > 0; n-- {
		l.Rules = append(l.Rules, d.uint())
	}
	if d.end() != nil {
		return nil
	}
	if err := m.AuthTables().LogIn(m.access.tokens.External, &l, m.applied.time, m.recorder.wall); err != nil {
		return err
	}
	m.applied.hash.mix(hashBytes(data), uint64(m.access.tokens.External.Len()))
	m.access.set(m.AuthTables(), m.access.tokens)
	return m.headerResult()
}

func (m *Machine) runExternalLogout(d *decoder) any {
	identity := d.bytes()
	if d.end() != nil {
		return nil
	}
	next, err := m.AuthTables().LogOut(m.access.tokens.External, string(identity), &m.access.caller, m.recorder.wall)
	if err != nil {
		return err
	}
	m.applied.hash.mix(hashBytes(identity), uint64(m.access.tokens.External.Len()))
	m.access.set(next, m.access.tokens)
	m.audit("login revoke", string(identity), "")
	return m.headerResult()
}

// ExternalLogins returns a read-only copy of the logins that were made through an OpenID Connect
// provider.
func (m *Machine) ExternalLogins() *auth.LoginTokens {
	return m.access.published.Load().tokens.External
}

// WallDeadline returns the wall-clock time at which an access token or an external (JWT) login
// expires; see [auth.Tables.Deadline]. The argument mark is the short ID of the token.
func (m *Machine) WallDeadline(mark uint64) int64 {
	if token := m.ExternalLogins().ByMark(mark); token != nil {
		return token.WallDeadline
	}
	return m.AuthTables().Deadline(mark)
}

// TimeAt estimates the cluster time at the given wall-clock time. That time must be later than the
// timestamp of the last log entry. TimeAt returns 0 if no estimate is possible.
func (m *Machine) TimeAt(wall time.Time) kv.Time {
	offset := m.wallOffset.Load()
	if offset == 0 || m.ClusterLevel() < Level4 {
		return 0
	}
	return kv.Time(wall.UnixMilli() - offset)
}

func (c *stateSnapshot) readTrust(s *sectionReader) {
	if err := c.access.tables.DecodeTrust(s.bytes(math.MaxInt32), c.access.tokens); err != nil {
		s.failf("issuers: %w", err)
	}
}
