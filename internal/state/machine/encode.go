package machine

import (
	"bytes"
	"encoding/binary"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/layout/schemakey"
	"github.com/concord-kv/concord/kv"
)

// The Encode functions append a command to dst and return the longer slice. They copy
// their arguments. They do not check limits: the API layer does so earlier, with
// [kv.Limits].

// EncodeTxn encodes a command that runs the transaction t. The result of the command is a
// *kv.TxnResult or an error. Below [Level5], t must not contain [kv.Op.Expires]: a member with an
// older program would stop at the command.
func EncodeTxn(dst []byte, t *kv.Txn) []byte {
	unconditional := len(t.Compare) == 0 && len(t.Failure) == 0
	singlePut := unconditional && len(t.Success) == 1 && t.Success[0].Kind == kv.OpPut
	// Use a shorter encoding for a single put, unless it stores a schema. The permission check that
	// lets administrators write schemas ([Machine.managesSchema]) runs only for commands that are
	// encoded as transactions.
	if singlePut && t.ID.IsZero() && !schemakey.Is(t.Success[0].Key) {
		return appendPut(append(dst, byte(kindPut), 0), &t.Success[0], nil)
	}
	dst = appendRequestID(append(dst, byte(kindTxn), 0), len(dst)+1, t.ID)
	return appendBranches(dst, t, nil)
}

// EncodeGrant encodes a command that grants a lease. The result of the command is a
// *kv.LeaseResult or an error.
func EncodeGrant(dst []byte, id kv.LeaseID, ttl time.Duration) []byte {
	dst = binary.AppendVarint(append(dst, byte(kindGrant), 0), int64(id))
	return binary.AppendUvarint(dst, milliseconds(ttl))
}

// EncodeKeepAlive encodes a command that renews leases. For one ID, the result of the
// command is a *kv.LeaseResult or an error. For several IDs, it is a []kv.LeaseResult in the
// same order, in which the TTL is 0 for each lease that could not be renewed.
func EncodeKeepAlive(dst []byte, ids ...kv.LeaseID) []byte {
	dst = binary.AppendUvarint(append(dst, byte(kindKeepAlive), 0), uint64(len(ids)))
	for _, id := range ids {
		dst = binary.AppendVarint(dst, int64(id))
	}
	return dst
}

// OnlyKeepsTime reports whether a command renews leases, or is a [Machine.TimeCommand].
func OnlyKeepsTime(command []byte) bool {
	if len(command) < 2 {
		return false
	}
	switch kind(command[0]) {
	case kindKeepAlive:
		return true
	case kindExpire:
		_, termBytes := binary.Uvarint(command[2:])
		noLeasesNoKeys := []byte{0, 0} // the author can follow
		return termBytes > 0 && bytes.HasPrefix(command[2+termBytes:], noLeasesNoKeys)
	}
	return false
}

// EncodeRevoke encodes a command that revokes a lease.
func EncodeRevoke(dst []byte, id kv.LeaseID) []byte {
	return binary.AppendVarint(append(dst, byte(kindRevoke), 0), int64(id))
}

// EncodeCompact encodes a command that compacts all history before revision rev.
func EncodeCompact(dst []byte, rev kv.Revision) []byte {
	return binary.AppendUvarint(append(dst, byte(kindCompact), 0), uint64(rev))
}

// ExpiredLease identifies an expired lease. Generation increases with each renewal, so it shows
// whether the lease was renewed after the leader found it expired.
type ExpiredLease struct {
	ID         kv.LeaseID
	Generation uint64
}

// ExpiredKey identifies one version of a key whose TTL has expired.
type ExpiredKey struct {
	Key         []byte
	ModRevision kv.Revision
}

// EncodeExpire encodes a command that removes expired leases and expired keys with a TTL. Only the
// leader of the given term may propose the command: Apply ignores the command in another term.
// Apply also ignores leases and keys that were renewed after the leader listed them.
func EncodeExpire(dst []byte, term kv.Term, leases []ExpiredLease, keys []ExpiredKey) []byte {
	dst = binary.AppendUvarint(append(dst, byte(kindExpire), 0), uint64(term))
	dst = binary.AppendUvarint(dst, uint64(len(leases)))
	for _, l := range leases {
		dst = binary.AppendVarint(dst, int64(l.ID))
		dst = binary.AppendUvarint(dst, l.Generation)
	}
	dst = binary.AppendUvarint(dst, uint64(len(keys)))
	for _, k := range keys {
		dst = appendBytes(dst, k.Key)
		dst = binary.AppendUvarint(dst, uint64(k.ModRevision))
	}
	return dst
}

func appendRequestID(dst []byte, flagsAt int, id kv.RequestID) []byte {
	if id.IsZero() {
		return dst
	}
	dst[flagsAt] |= flagRequestID
	return binary.AppendUvarint(append(dst, id.Client[:]...), id.Seq)
}

// appendBranches encodes the comparisons of t and the operations of its success and failure
// branches. If u is not nil, it encodes only a reference to each large value; the values themselves
// are uploaded in separate log entries.
func appendBranches(dst []byte, t *kv.Txn, u *uploadedValues) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(t.Compare)))
	for i := range t.Compare {
		dst = appendCompare(dst, &t.Compare[i])
	}
	for _, ops := range [...][]kv.Op{t.Success, t.Failure} {
		dst = binary.AppendUvarint(dst, uint64(len(ops)))
		for i := range ops {
			dst = appendOp(dst, &ops[i], u)
		}
	}
	return dst
}

func appendCompare(dst []byte, c *kv.Compare) []byte {
	dst = append(dst, byte(c.Target), byte(c.Relation), boolByte(len(c.End) > 0))
	dst = appendBytes(dst, c.Key)
	if len(c.End) > 0 {
		dst = appendBytes(dst, c.End)
	}
	if c.Target == kv.CompareValue {
		return appendBytes(dst, c.Value)
	}
	return binary.AppendVarint(dst, c.Number)
}

func appendOp(dst []byte, op *kv.Op, u *uploadedValues) []byte {
	dst = append(dst, byte(op.Kind))
	switch op.Kind {
	case kv.OpPut:
		return appendPut(dst, op, u)
	case kv.OpDelete:
		bits := byte(0)
		if op.PrevKV {
			bits |= bitPrev
		}
		end := op.End
		if len(end) == 0 && len(op.Key) > maxKeyBytes {
			end = append(slices.Clip(op.Key), 0) // Apply accepts such a key only in a range
		}
		if len(end) > 0 {
			bits |= bitEnd
		}
		dst = appendBytes(append(dst, bits), op.Key)
		if len(end) > 0 {
			dst = appendBytes(dst, end)
		}
		return dst
	case kv.OpRange:
		return appendRange(dst, op.Range)
	default:
		return appendBranches(dst, op.Txn, u)
	}
}

func appendPut(dst []byte, op *kv.Op, u *uploadedValues) []byte {
	bits := byte(0)
	for i, set := range [...]bool{op.PrevKV, op.IgnoreValue, op.IgnoreLease, op.Lease != 0, op.TTL > 0} {
		if set {
			bits |= 1 << i // in the order of bitPrev to bitTTL
		}
	}
	uploaded := u != nil && len(op.Value) >= u.minBytes
	if uploaded {
		bits |= bitUploaded
	}
	if op.Expires != 0 {
		bits |= bitExpires
	}
	dst = appendBytes(append(dst, bits), op.Key)
	if uploaded {
		dst = binary.AppendUvarint(dst, uint64(u.offset))
		dst = binary.AppendUvarint(dst, uint64(len(op.Value)))
		u.offset += len(op.Value)
	} else {
		dst = appendBytes(dst, op.Value)
	}
	if op.Lease != 0 {
		dst = binary.AppendVarint(dst, int64(op.Lease))
	}
	if op.TTL > 0 {
		dst = binary.AppendUvarint(dst, milliseconds(op.TTL))
	}
	if op.Expires != 0 {
		dst = binary.AppendUvarint(dst, uint64(op.Expires))
	}
	return dst
}

func appendRange(dst []byte, r *kv.Range) []byte {
	numbers := [...]int64{int64(r.Revision), r.Limit, int64(r.Sort.By)<<2 | int64(r.Sort.Order),
		int64(r.MinMod), int64(r.MaxMod), int64(r.MinCreate), int64(r.MaxCreate)}
	bits := uint64(0)
	for i, set := range [...]bool{len(r.End) > 0, r.KeysOnly, r.CountOnly} {
		if set {
			bits |= 1 << i // in the order of rangeEnd to rangeCountOnly
		}
	}
	for i, n := range numbers {
		if n != 0 {
			bits |= rangeRevision << i
		}
	}
	dst = appendBytes(binary.AppendUvarint(dst, bits), r.Key)
	if len(r.End) > 0 {
		dst = appendBytes(dst, r.End)
	}
	for _, n := range numbers {
		if n != 0 {
			dst = binary.AppendVarint(dst, n)
		}
	}
	return dst
}

func appendBytes[T ~string | ~[]byte](dst []byte, b T) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(b))), b...)
}

func boolByte(b bool) byte {
	if b {
		return 1
	}
	return 0
}

// milliseconds converts d to milliseconds. It rounds up, so that a lease or key never
// expires early.
func milliseconds(d time.Duration) uint64 {
	return uint64((d + time.Millisecond - 1) / time.Millisecond)
}
