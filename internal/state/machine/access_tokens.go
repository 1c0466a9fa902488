package machine

import (
	"encoding/binary"
	"slices"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/kv"
)

// These constants are the operations of an access token command. In the formats below, each list
// starts with its length, and only accessTokenCreate has the part in brackets.
//
//	kindAccessToken  = operation (1 byte), ID (32 bytes), [name, TTL, list of roles, list of permissions]
//	kindMachineToken = ID (32 bytes), name, TTL, list of roles, list of permissions, machine name
//	permission       = access type (1 byte), key, range end
const (
	accessTokenCreate = iota + 1
	accessTokenRevoke
	accessTokenBootstrap
	accessTokenEnsureRoot
)

func appendAccessToken(dst []byte, op byte, id kv.TokenID) []byte {
	return append(append(dst, byte(kindAccessToken), 0, op), id[:]...)
}

// EncodeCreateAccessToken encodes a command that creates an access token.
func EncodeCreateAccessToken(dst []byte, t *kv.NewAccessToken) []byte {
	return appendNewAccessToken(appendAccessToken(dst, accessTokenCreate, t.ID), t)
}

// EncodeMachineToken encodes a command that creates an access token with the role root for the host
// t.Machine; see [auth.Tables.CreateMachineToken].
func EncodeMachineToken(dst []byte, t *kv.NewAccessToken) []byte {
	return appendBytes(appendNewAccessToken(append(append(dst, byte(kindMachineToken), 0), t.ID[:]...), t), t.Machine)
}

func appendNewAccessToken(dst []byte, t *kv.NewAccessToken) []byte {
	dst = appendBytes(dst, t.Name)
	dst = binary.AppendUvarint(dst, milliseconds(t.TTL))
	dst = binary.AppendUvarint(dst, uint64(len(t.Roles)))
	for _, name := range t.Roles {
		dst = appendBytes(dst, name)
	}
	dst = binary.AppendUvarint(dst, uint64(len(t.Permissions)))
	for _, p := range t.Permissions {
		dst = appendBytes(appendBytes(append(dst, byte(p.Access)), p.Key), p.End)
	}
	return dst
}

// EncodeRevokeAccessToken encodes a command that revokes an access token.
func EncodeRevokeAccessToken(dst []byte, id kv.TokenID) []byte {
	return appendAccessToken(dst, accessTokenRevoke, id)
}

// EncodeBootstrapAuth encodes a command that enables authentication in a new cluster;
// see [auth.Tables.Bootstrap].
func EncodeBootstrapAuth(dst []byte, id kv.TokenID) []byte {
	return appendAccessToken(dst, accessTokenBootstrap, id)
}

// EncodeEnsureRootToken encodes a command that gives an access token the role root and
// an unlimited lifetime; see [auth.Tables.EnsureRootToken].
func EncodeEnsureRootToken(dst []byte, id kv.TokenID) []byte {
	return appendAccessToken(dst, accessTokenEnsureRoot, id)
}

// tokenOfCommand starts building the access token that the current command describes. It decodes
// the token's ID, and fills in the details of its creation.
func (m *Machine) tokenOfCommand(d *decoder) kv.AccessToken {
	n := kv.AccessToken{Created: m.applied.time}
	copy(n.ID[:], d.take(uint64(len(n.ID))))
	if m.ClusterLevel() >= Level3 {
		n.Creator = m.callerName()
		n.Origin = m.access.caller.Origin()
	}
	return n
}

func (m *Machine) runMachineToken(d *decoder) any {
	n := m.tokenOfCommand(d)
	d.newAccessToken(&n)
	n.Machine = string(d.bytes())
	if d.end() != nil {
		return nil
	}
	if err := m.requireLevel(Level3, "the token of a machine"); err != nil {
		return err
	}
	if !m.access.caller.IsRoot() {
		return kv.ErrPermissionDenied
	}
	old := m.AuthTables()
	next, err := old.CreateMachineToken(&n)
	if err != nil {
		return err
	}
	m.recordLineage(old, next, n.ID)
	m.applied.hash.mix(hashBytes(n.ID[:])^uint64(kindMachineToken), hashBytes(next.AppendAccessToken(nil, n.ID)))
	m.access.set(next, m.access.tokens)
	if _, existed := old.AccessToken(n.ID); !existed {
		m.auditToken("token create", next, n.ID)
	}
	return m.headerResult()
}

func (m *Machine) runAccessToken(d *decoder) any {
	op := d.byte()
	n := m.tokenOfCommand(d)
	switch op {
	case accessTokenCreate:
		d.newAccessToken(&n)
	case accessTokenRevoke, accessTokenBootstrap, accessTokenEnsureRoot:
	default:
		d.fail(errUnknown)
	}
	if d.end() != nil {
		return nil
	}
	old := m.AuthTables()
	next, err := m.changeAccessTokens(old, op, &n)
	if err != nil {
		return err
	}
	if next != old {
		m.recordLineage(old, next, n.ID)
		m.applied.hash.mix(hashBytes(n.ID[:])^uint64(op), hashBytes(next.AppendAccessToken(nil, n.ID)))
		m.access.set(next, m.access.tokens)
		if op == accessTokenRevoke {
			m.auditToken("token revoke", old, n.ID)
		} else {
			m.auditToken("token create", next, n.ID)
		}
		if next.Enabled() && !old.Enabled() {
			m.auditAuth(&auth.Change{Op: auth.Enable})
		}
	}
	return m.headerResult()
}

// newAccessToken decodes an accessTokenCreate command into n. The TTL becomes an expiry time.
func (d *decoder) newAccessToken(n *kv.AccessToken) {
	n.Name = string(d.bytes())
	if ttl := d.ttl(); ttl != 0 {
		n.Expires = n.Created.Add(ttl)
	}
	for i := d.uint(); i > 0 && d.err == nil; i-- {
		n.Roles = append(n.Roles, string(d.bytes()))
	}
	for i := d.uint(); i > 0 && d.err == nil; i-- {
		n.Permissions = append(n.Permissions, kv.Permission{Access: kv.Access(d.byte()), Key: d.bytes(), End: d.bytes()})
	}
}

// changeAccessTokens runs the operation op on the access token n and returns the new
// tables. Only root may create or revoke a token with the role root: a caller with
// [kv.ManageAuth] could otherwise gain root rights.
func (m *Machine) changeAccessTokens(old *auth.Tables, op byte, n *kv.AccessToken) (*auth.Tables, error) {
	if affectsRootToken(old, op, n) && !m.access.caller.IsRoot() {
		return nil, kv.ErrPermissionDenied
	}
	switch op {
	case accessTokenCreate:
		return old.CreateAccessToken(n)
	case accessTokenRevoke:
		return old.RevokeAccessToken(n.ID)
	case accessTokenBootstrap:
		return old.Bootstrap(n.ID, n.Created)
	}
	return old.EnsureRootToken(n.ID, n.Created)
}

func affectsRootToken(tables *auth.Tables, op byte, n *kv.AccessToken) bool {
	switch op {
	case accessTokenCreate:
		return slices.Contains(n.Roles, kv.RootName)
	case accessTokenRevoke:
		return tables.AccessTokenIsRoot(n.ID)
	}
	return op == accessTokenBootstrap || op == accessTokenEnsureRoot
}

// expireAccessTokens removes all expired access tokens, and a limited number of expired JWT logins.
// It runs before each log entry is applied. A lookup of an access token therefore needs no expiry
// check.
func (m *Machine) expireAccessTokens() {
	const maxLogins = 1024
	m.access.tokens.External.Expire(m.applied.time, maxLogins)
	next, expired := m.AuthTables().ExpireAccessTokens(m.applied.time)
	for i := range expired {
		m.applied.hash.mix(hashBytes(expired[i][:]), uint64(m.applied.time))
	}
	m.access.set(next, m.access.tokens)
}
