package machine

import (
	"encoding/binary"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/kv"
)

// Operations of a login token command. In the encoding below, only loginTokenAdd has the fields in
// brackets.
//
//	token = op (1 byte) id (32 bytes) [user auth-revision ttl]
const (
	loginTokenAdd = iota + 1
	loginTokenRenew
	loginTokenRevoke
)

// EncodeAddLoginToken encodes a command that creates a login token.
func EncodeAddLoginToken(dst []byte, t *kv.LoginToken) []byte {
	dst = appendLoginToken(dst, loginTokenAdd, t.ID)
	dst = binary.AppendUvarint(appendBytes(dst, t.Caller.User), t.Caller.AuthRevision)
	return binary.AppendUvarint(dst, milliseconds(t.TTL))
}

// EncodeRenewLoginToken encodes a command that renews a login token for its full TTL.
// The result is [kv.ErrInvalidAuthToken] if the token does not exist.
func EncodeRenewLoginToken(dst []byte, id kv.TokenID) []byte {
	return appendLoginToken(dst, loginTokenRenew, id)
}

// EncodeRevokeLoginToken encodes a command that revokes a login token, if it exists.
func EncodeRevokeLoginToken(dst []byte, id kv.TokenID) []byte {
	return appendLoginToken(dst, loginTokenRevoke, id)
}

func appendLoginToken(dst []byte, op byte, id kv.TokenID) []byte {
	return append(append(dst, byte(kindLoginToken), 0, op), id[:]...)
}

func (m *Machine) runLoginToken(d *decoder) any {
	token := auth.LoginToken{}
	op := d.byte()
	copy(token.ID[:], d.take(uint64(len(token.ID))))
	switch op {
	case loginTokenAdd:
		token.User = string(d.bytes())
		token.Revision = d.uint()
		token.TTL = kv.Time(d.ttl().Milliseconds())
	case loginTokenRenew, loginTokenRevoke:
	default:
		d.fail(errUnknown)
	}
	if d.end() != nil {
		return nil
	}
	return m.headerOrError(m.changeLoginToken(op, token))
}

func (m *Machine) changeLoginToken(op byte, token auth.LoginToken) error {
	tokens, now := m.access.tokens, m.applied.time
	switch op {
	case loginTokenAdd:
		if err := m.checkNewLoginToken(&token); err != nil {
			return err
		}
	case loginTokenRevoke:
		old := tokens.ByMark(token.ID.Mark())
		belongsToRoot := old != nil && m.AuthTables().UserIsRoot(old.User)
		if belongsToRoot && !m.access.caller.IsRoot() {
			return kv.ErrPermissionDenied
		}
	case loginTokenRenew:
		old, ok := tokens.Find(token.ID, now)
		if !ok {
			return kv.ErrInvalidAuthToken
		}
		token = *old
	}
	if op == loginTokenRevoke {
		tokens.Delete(token.ID)
		tokens.External.Delete(token.ID)
	} else {
		token.Deadline = now + token.TTL
		token.WallDeadline = 0
		if m.ClusterLevel() >= Level4 && m.recorder.wall != 0 {
			token.WallDeadline = m.recorder.wall + int64(token.TTL)
		}
		tokens.Put(token, now)
	}
	m.applied.hash.mix(hashBytes(token.ID[:])^uint64(op), uint64(token.Deadline))
	m.applied.hash.mix(hashBytes([]byte(token.User))^uint64(tokens.Len()), token.Revision)
	m.access.set(m.AuthTables(), tokens)
	return nil
}

// checkNewLoginToken returns an error if the auth revision has changed since the password
// was checked, or if the login token is invalid.
func (m *Machine) checkNewLoginToken(token *auth.LoginToken) error {
	tables := m.AuthTables()
	_, userErr := tables.User(token.User)
	switch {
	case token.TTL == 0:
		return kv.ErrInvalidTTL
	case !tables.Enabled():
		return kv.ErrAuthNotEnabled
	case token.Revision != tables.Revision():
		return kv.ErrAuthOldRevision
	case userErr != nil:
		return kv.ErrAuthFailed
	}
	return nil
}

// LoginToken returns the login token whose short ID ([kv.TokenID.Mark]) is mark, or nil.
func (m *Machine) LoginToken(mark uint64) *auth.LoginToken {
	return m.access.published.Load().tokens.ByMark(mark)
}

// TokenCaller returns the owner of a login token or access token, if the token is valid. It also
// reports whether the token is due for renewal.
//
// Pass the current [auth.Hour], which is recorded as an access token's last use.
func (m *Machine) TokenCaller(id kv.TokenID, hour int64) (c kv.Caller, renew, ok bool) {
	access, now := m.access.published.Load(), kv.Time(m.clusterTime.Load())
	c, ok = access.tables.UseAccessToken(id, hour)
	if ok {
		return c, false, true
	}
	if token, ok := access.tokens.External.Find(id, now); ok {
		s := access.tables.ExternalSubject([]byte(token.User), token, now)
		return kv.Caller{User: token.User, Token: id.Mark()}, false, s.IsExternal()
	}
	token, ok := access.tokens.Find(id, now)
	if !ok {
		return kv.Caller{}, false, false
	}
	s := access.tables.Subject([]byte(token.User), token.Revision)
	c = kv.Caller{User: token.User, AuthRevision: token.Revision, Token: id.Mark()}
	return c, token.Deadline-now < token.TTL/2, s.CheckRight(kv.AnyUser) == nil
}
