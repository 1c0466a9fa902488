package machine

import (
	"fmt"

	"github.com/concord-kv/concord/kv"
)

// Commands have a binary format. Numbers are unsigned varints unless stated
// otherwise, durations are in milliseconds, and strings have a length and bytes.
//
//	command  = kind (1 byte) flags (1 byte) body [caller trailer] [author trailer] [trace trailer]
//	put      = op                        a transaction of one put, without request ID
//	txn      = [client (16 bytes) seq] branches          request ID if flagRequestID is set
//	branches = n compare… n op… n op…
//	compare  = target relation withEnd (1 byte each) key [end] (value | zigzag number)
//	op       = kind (1 byte) rest
//	  put    = bits (1 byte) key (value | offset length) [zigzag lease] [ttl] [expires]
//	  delete = bits key [end]
//	  range  = bits key [end] then a zigzag number for each of the other bits that is set
//	  txn    = branches
//	upload   = [client seq] id (16 bytes) branches       values of puts may be uploaded
//	piece    = id (16 bytes) offset total data (all remaining bytes)
//	grant    = zigzag id, ttl
//	alive    = n, zigzag ids
//	revoke   = zigzag id
//	compact  = revision
//	expire   = term, n × (zigzag id, generation), n × (key, mod revision)
//
// Each other command is described in the file that applies it; see [Machine.runOther]. The trailers
// are described in caller.go, author.go and trace.go.
//
// The meaning of a kind never changes; a new format needs a new kind. A member
// rejects commands with unknown kinds or flags.
type kind uint8

const (
	kindPut kind = iota + 1
	kindTxn
	kindUploadTxn
	kindUploadPiece
	kindGrant
	kindKeepAlive
	kindRevoke
	kindCompact
	kindExpire
	kindSettings
	kindMembers
)

// Kinds for maintenance.
const (
	kindAlarm kind = iota + 64
	kindDowngrade
	kindHistory
	kindPurge
	kindBackupSchedule
	kindQuota
	kindSchema
)

// Kinds for authentication.
const (
	kindAuth kind = iota + 96
	kindLoginToken
	kindAccessToken
	kindMachineToken
	kindTokenLimits // see caller_limits.go
	kindRetireKeys  // see ended_access.go
	kindSecretKeys  // see secret_keys.go
	kindAuditNote   // see audit_note.go
	kindTrust       // see external_logins.go
	kindExternalLogin
	kindExternalLogout
)

// flagRequestID marks a transaction with a request ID. Other flags are in caller.go, author.go,
// trace.go and verdict.go.
const flagRequestID = 1 << 1

// flags returns the flags that a command of this kind can have.
func (k kind) flags() byte {
	const trailers = callerFlags | flagAuthor | flagTrace
	switch k {
	case kindPut:
		return trailers | flagVerdict
	case kindTxn, kindUploadTxn:
		return trailers | flagVerdict | flagRequestID
	}
	return trailers
}

// Bits of put and delete operations.
const (
	bitPrev = 1 << iota
	bitIgnoreValue
	bitIgnoreLease
	bitLease
	bitTTL
	bitEnd
	bitUploaded // the value is part of an upload
	bitExpires  // needs feature level 5
)

// Bits of range operations.
const (
	rangeEnd = 1 << iota
	rangeKeysOnly
	rangeCountOnly
	rangeRevision
	rangeLimit
	rangeSort
	rangeMinMod
	rangeMaxMod
	rangeMinCreate
	rangeMaxCreate
)

// MaxDepth is the maximum nesting depth of transactions. A configured limit must not exceed it.
const MaxDepth = 256

// CommandError reports a committed command that this program cannot apply, because a
// newer program proposed it or because it is damaged. The member must stop: if it
// skipped the command, its state would differ from that of the other members.
type CommandError struct {
	Index  kv.Index
	Kind   uint8
	Reason string
}

func (e *CommandError) Error() string {
	return fmt.Sprintf("cannot apply the command of kind %d in entry %d: %s; use the concord version of the other members",
		e.Kind, e.Index, e.Reason)
}
