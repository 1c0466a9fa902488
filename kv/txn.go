package kv

import (
	"fmt"
	"time"
)

// Txn is a transaction. If all comparisons are true, the store executes Success,
// otherwise Failure. All changes are made at one revision, or none is made.
//
// All comparisons use the state before the transaction, including those of nested
// transactions. An operation sees the changes of earlier operations.
//
// The operations of a branch must not put a key twice, or put a key that they also
// delete. Otherwise the transaction is rejected with [ErrDuplicateKey]. As in etcd, there
// are two exceptions: a nested transaction may delete a key that an earlier nested
// transaction puts, and a deleted range without an upper bound may contain put keys.
type Txn struct {
	Compare []Compare
	Success []Op
	Failure []Op
	// ID makes retries safe: the store executes a transaction only once per ID. For a retry it
	// returns the first result again, including the results of reads. The zero ID disables this.
	ID RequestID
	// Reserve limits the memory for the results of reads, like [Range.Reserve]. For a transaction
	// that writes, the store calls Reserve before the transaction is executed.
	Reserve func(bytes int64) error
}

// RequestID identifies a request, so that a client can retry it safely.
//
// The store remembers the results of each client's last 64 sequence numbers, and rejects lower
// numbers with [ErrRequestTooOld]. It keeps the results for five minutes on the cluster's clock
// ([Time]).
type RequestID struct {
	// Client is a random number that each client process chooses once.
	Client [16]byte
	// Seq starts at 1 and increases by one with each new request of the client.
	Seq uint64
}

// IsZero reports whether id is the zero value, which means that the request has no ID.
func (id RequestID) IsZero() bool { return id.Seq == 0 }

// CompareTarget is the field of a key that is compared.
type CompareTarget uint8

// The compare targets. For a key that does not exist, the version, both revisions
// and the lease are 0, and a comparison of the value is always false.
const (
	CompareVersion CompareTarget = iota
	CompareCreate
	CompareMod
	CompareValue
	CompareLease
)

// Relation is the operator of a comparison. The value of the key is the left operand.
type Relation uint8

// The relations.
const (
	Equal Relation = iota
	Greater
	Less
	NotEqual
)

// Compare is a condition of a transaction. If End is set, the condition must be true
// for each key in the range. An empty range is compared like a missing key, as in etcd
// (server/etcdserver/txn/txn.go, applyCompare).
type Compare struct {
	Key, End []byte
	Target   CompareTarget
	Relation Relation
	// Number is compared with the version, revision or lease of the key, as Target selects.
	Number int64
	// Value is compared with the value of the key if Target is CompareValue.
	Value []byte
}

// OpKind is the kind of an operation.
type OpKind uint8

// The kinds of operations. The zero kind is invalid.
const (
	OpPut OpKind = iota + 1
	OpDelete
	OpRange
	OpTxn
)

// Op is an operation of a transaction. Kind determines which fields are used.
type Op struct {
	Kind OpKind
	// Key is the key of a put. Key and End are the range of a delete, see [Range].
	Key, End []byte
	// A put stores the fields Value, Lease and TTL with its key. The maximum TTL is [MaxTTL]. A TTL
	// of 0 removes any TTL that an earlier put has set.
	Value []byte
	Lease LeaseID
	TTL   time.Duration
	// Expires, if not 0, is the cluster time at which the key of a put expires. With the value of
	// [KeyValue.Expires], an update does not postpone the expiry. If the time has passed, the store
	// writes the key and then deletes it.
	//
	// The put also needs a TTL, which should be the time that remains.
	Expires Time
	// PrevKV requests the replaced or deleted keys, which [OpResult.Prev] then contains.
	PrevKV bool
	// IgnoreValue and IgnoreLease retain the current value or lease of the key. If
	// the key does not exist, the transaction fails with [ErrKeyNotFound].
	IgnoreValue, IgnoreLease bool
	// Range is the read request of an OpRange. The field Level of the request is ignored.
	Range *Range
	// Txn is the nested transaction of an OpTxn. Its ID is ignored.
	Txn *Txn
}

// TxnResult is the result of a [Txn].
type TxnResult struct {
	Header
	// Succeeded is true if the store executed the branch Success, and false for Failure.
	Succeeded bool
	// Ops contains the result of each operation of the executed branch, in order.
	Ops []OpResult
}

// OpResult is the result of an operation. Kind determines which fields are set.
type OpResult struct {
	Kind OpKind
	// Deleted is the number of keys that a delete removed.
	Deleted int64
	// Prev contains the replaced or deleted keys, if [Op.PrevKV] was set.
	Prev []KeyValue
	// Range is the result of an OpRange. Its header has the revision that the read saw. For
	// example, if the store is at revision 5, that is 5 before the transaction's first change, and
	// 6 after it.
	//
	// Txn is the result of an OpTxn. Its header is that of the outermost transaction.
	Range *RangeResult
	Txn   *TxnResult
}

// ReadOnly reports whether neither branch of t can change a key.
func (t *Txn) ReadOnly() bool { return readOnly(t.Success) && readOnly(t.Failure) }

func readOnly(ops []Op) bool {
	for i := range ops {
		switch ops[i].Kind {
		case OpRange:
		case OpTxn:
			if ops[i].Txn != nil && !ops[i].Txn.ReadOnly() {
				return false
			}
		default:
			return false
		}
	}
	return true
}

// String returns put, delete, range or txn.
func (k OpKind) String() string {
	switch k {
	case OpPut:
		return "put"
	case OpDelete:
		return "delete"
	case OpRange:
		return "range"
	case OpTxn:
		return "txn"
	}
	return fmt.Sprintf("OpKind(%d)", uint8(k))
}
