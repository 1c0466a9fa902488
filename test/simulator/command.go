package simulator

import (
	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// command is a command for the state machine. It contains the encoded command for the members, and
// the decoded command for the reference model. Exactly one of the fields txn, piece, grant,
// keepAlive, revoke, compact, expire, quota, level, authChange and tokenChange is set.
type command struct {
	encoded []byte

	txn         *kv.Txn
	upload      machine.UploadID // the upload that contains the values of txn, if not zero
	piece       *piece
	grant       *kv.Grant
	keepAlive   kv.LeaseID
	revoke      kv.LeaseID
	compact     kv.Revision
	expire      *expiry
	quota       *kv.QuotaChange
	level       uint32 // the new feature level; the member encodes this command
	authChange  *auth.Change
	tokenChange *tokenChange
	caller      *kv.Caller // nil: the embedding program, which has all permissions
	expiryBug   bool       // an injected bug has sent this revoke command to expire a lease; no client has

	// proposedAt is the virtual time at which the command was first proposed.
	proposedAt int64
	// These fields count how often the command was proposed and applied.
	proposed, applied int
	// modelResults holds the reference model's result for each time that the command was applied.
	modelResults []any
}

// piece is a part of a large value.
type piece struct {
	machine.Piece
	data []byte
}

// expiry is the leader's command to delete expired leases and keys.
type expiry struct {
	term   kv.Term
	leases []machine.ExpiredLease
	keys   []machine.ExpiredKey
}

// registerCommand encodes a command and stores the command in a map, with the encoded bytes as the
// key. The reference model uses this map to find the command of an applied log entry.
func (s *simulation) registerCommand(c *command) *command {
	switch {
	case c.txn != nil && c.upload != machine.UploadID{}:
		c.encoded = machine.EncodeUploadTxn(nil, c.txn, c.upload, uploadThreshold)
	case c.txn != nil:
		c.encoded = machine.EncodeTxn(nil, c.txn)
	case c.piece != nil:
		c.encoded = machine.EncodePiece(nil, c.piece.Piece, c.piece.data)
	case c.grant != nil:
		c.encoded = machine.EncodeGrant(nil, c.grant.ID, c.grant.TTL)
	case c.keepAlive != 0:
		c.encoded = machine.EncodeKeepAlive(nil, c.keepAlive)
	case c.revoke != 0:
		c.encoded = machine.EncodeRevoke(nil, c.revoke)
	case c.compact != 0:
		c.encoded = machine.EncodeCompact(nil, c.compact)
	case c.expire != nil:
		c.encoded = machine.EncodeExpire(nil, c.expire.term, c.expire.leases, c.expire.keys)
	case c.quota != nil:
		c.encoded = machine.EncodeQuota(nil, c.quota)
	case c.authChange != nil:
		c.encoded = machine.EncodeAuth(nil, c.authChange)
	case c.tokenChange != nil:
		c.encoded = c.tokenChange.encode()
	}
	c.encoded = machine.AppendCaller(c.encoded, 0, c.caller)
	s.addAuthor(c)
	c.proposedAt = s.loop.now
	if known := s.workload.commands[string(c.encoded)]; known != nil {
		return known // an equal command, for example a delete without a request ID
	}
	s.workload.commands[string(c.encoded)] = c
	return c
}
