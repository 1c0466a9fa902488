package etcdfile

import (
	"encoding/binary"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/concord-kv/concord/kv"
)

// Bucket names.
const (
	bucketKey     = "key"
	bucketMeta    = "meta"
	bucketLease   = "lease"
	bucketAlarm   = "alarm"
	bucketCluster = "cluster"
	bucketMembers = "members"
	bucketRemoved = "members_removed"
	bucketAuth    = "auth"
	bucketUsers   = "authUsers"
	bucketRoles   = "authRoles"
)

// In etcd's bbolt file, a record has a key of 17 bytes: the main revision, "_" and the sub
// revision. Both numbers are big-endian. The key of a tombstone has an additional "t" at the end.
const (
	revisionBytes = 17
	tombstoneMark = 't'
)

// Field numbers of mvccpb.KeyValue and leasepb.Lease.
const (
	fieldKey = iota + 1
	fieldCreate
	fieldMod
	fieldVersion
	fieldValue
	fieldLease

	fieldLeaseID   = 1
	fieldLeaseTTL  = 2
	fieldLeaseLeft = 3
)

// ttlLeaseBits are the first eleven bits of every lease ID that [TTLLease] returns. Other lease IDs
// rarely start with these bits: etcd builds its IDs from a member ID and a time, and Concord
// chooses random IDs.
const ttlLeaseBits = 0x7cd << 52

// TTLLease returns a lease ID for exporting a key with a TTL to etcd, which has only leases. Keys
// that expire in the same second share the ID.
func TTLLease(expires kv.Time) kv.LeaseID { return ttlLeaseBits | kv.LeaseID(seconds(int64(expires))) }

// ttlLeaseExpiry is the inverse of [TTLLease]: it returns the expiry time that is encoded in the
// lease ID.
func ttlLeaseExpiry(id kv.LeaseID) kv.Time { return kv.Time(id&^ttlLeaseBits) * 1000 }

func seconds(ms int64) int64 { return (ms + 999) / 1000 }

func ttlSeconds(d time.Duration) int64 { return max(1, seconds(d.Milliseconds())) }

// appendRevision appends a revision in the format that etcd uses for the keys of its bbolt file.
func appendRevision(dst []byte, main kv.Revision, sub int64, tombstone bool) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(main))
	dst = binary.BigEndian.AppendUint64(append(dst, '_'), uint64(sub))
	if tombstone {
		dst = append(dst, tombstoneMark)
	}
	return dst
}

// appendRecord appends a put or a delete as etcd's mvccpb.KeyValue in protobuf encoding.
func appendRecord(dst []byte, ev *kv.Event) []byte {
	k := &ev.KV
	dst = appendBytes(dst, fieldKey, k.Key)
	if ev.Type == kv.DeleteEvent {
		return dst // a tombstone contains only the key
	}
	dst = appendInt(dst, fieldCreate, int64(k.CreateRevision))
	dst = appendInt(dst, fieldMod, int64(k.ModRevision))
	dst = appendInt(dst, fieldVersion, k.Version)
	if len(k.Value) > 0 {
		dst = appendBytes(dst, fieldValue, k.Value)
	}
	return appendInt(dst, fieldLease, int64(leaseOf(k)))
}

// leaseOf returns the lease ID to export for a key. A key with its own TTL gets a [TTLLease].
func leaseOf(k *kv.KeyValue) kv.LeaseID {
	if k.Lease == 0 && k.Expires != 0 {
		return TTLLease(k.Expires)
	}
	return k.Lease
}

func appendBytes(dst []byte, field protowire.Number, b []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(dst, field, protowire.BytesType), b)
}

// appendInt appends an integer field. It omits zero, as proto3 does.
func appendInt(dst []byte, field protowire.Number, n int64) []byte {
	if n == 0 {
		return dst
	}
	return protowire.AppendVarint(protowire.AppendTag(dst, field, protowire.VarintType), uint64(n))
}
