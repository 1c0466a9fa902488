package kv

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"
)

// MaxTTL is the longest TTL of a lease or key: the largest number of whole seconds that a
// time.Duration can represent. etcd's maximum for leases is slightly lower, 9,000,000,000 s.
const MaxTTL = 9_223_372_036 * time.Second

// Limits are the maximum sizes of requests. Zero fields mean the defaults. A member checks a
// request before it appends the command to the log, and not when it applies the command.
type Limits struct {
	// KeyBytes is the maximum length of a key that is put or watched; default 1,024, at
	// most 65,536. Other operations accept longer keys.
	KeyBytes int
	// RequestBytes is the maximum size of all keys and values of a request; default 64 MiB.
	RequestBytes int64
	// Ops is the maximum length of each list in a transaction: Compare, Success and Failure. The
	// default is 10,000. The limit applies to each nested transaction separately.
	Ops int
	// Depth is the maximum nesting depth of transactions; default 16.
	Depth int
}

// WithDefaults returns l with its zero fields set to their defaults.
func (l Limits) WithDefaults() Limits {
	if l.KeyBytes == 0 {
		l.KeyBytes = 1024
	}
	if l.RequestBytes == 0 {
		l.RequestBytes = 64 << 20
	}
	if l.Ops == 0 {
		l.Ops = 10_000
	}
	if l.Depth == 0 {
		l.Depth = 16
	}
	return l
}

// CheckRange returns an error if r is invalid.
func (l Limits) CheckRange(r *Range) error {
	if len(r.Key) == 0 {
		return ErrEmptyKey
	}
	if r.Sort.By > SortByValue || r.Sort.Order > Descending {
		return ErrInvalidSort
	}
	if r.Limit < 0 {
		return Errorf(InvalidArgument, "invalid limit %d in a range request: must not be negative; 0 means no limit", r.Limit)
	}
	if r.Level > Eventual {
		return Errorf(InvalidArgument, "invalid read level %d", r.Level)
	}
	return nil
}

// CheckTxn returns the size of the keys and values of t in bytes, and an error if t is invalid.
func (l Limits) CheckTxn(t *Txn) (size int64, err error) {
	size, err = l.checkTxn(t, 1)
	if err != nil {
		return size, err
	}
	if size > l.RequestBytes {
		return size, Errorf(InvalidArgument, "request of %d bytes is too large; the limit is %d (max-request-bytes): %w",
			size, l.RequestBytes, ErrRequestTooLarge)
	}
	if len(t.Success)+len(t.Failure) > 1 || len(t.Success)+len(t.Failure) == 1 && hasTxn(t) {
		return size, checkDuplicates(t)
	}
	return size, nil
}

func hasTxn(t *Txn) bool {
	isTxn := func(op Op) bool { return op.Kind == OpTxn }
	return slices.ContainsFunc(t.Success, isTxn) || slices.ContainsFunc(t.Failure, isTxn)
}

func (l Limits) checkTxn(t *Txn, depth int) (size int64, err error) {
	if depth > l.Depth {
		return 0, Errorf(InvalidArgument, "nested transactions are deeper than the limit of %d", l.Depth)
	}
	if most := max(len(t.Compare), len(t.Success), len(t.Failure)); most > l.Ops {
		return 0, Errorf(InvalidArgument, "transaction with %d comparisons or operations is too large; the limit is %d (max-txn-ops): %w",
			most, l.Ops, ErrTooManyOps)
	}
	for i := range t.Compare {
		c := &t.Compare[i]
		if len(c.Key) == 0 {
			return 0, ErrEmptyKey
		}
		if c.Target > CompareLease || c.Relation > NotEqual {
			return 0, Errorf(InvalidArgument, "comparison %d has an unknown target or operator", i)
		}
		size += int64(len(c.Key) + len(c.End) + len(c.Value))
	}
	for _, ops := range [...][]Op{t.Success, t.Failure} {
		for i := range ops {
			n, err := l.checkOp(&ops[i], depth)
			if err != nil {
				return 0, err
			}
			size += n
		}
	}
	return size, nil
}

func (l Limits) checkOp(op *Op, depth int) (size int64, err error) {
	switch op.Kind {
	case OpPut:
		if err := l.checkKeys(op.Key, nil); err != nil {
			return 0, err
		}
		return int64(len(op.Key) + len(op.Value)), checkPut(op)
	case OpDelete:
		if len(op.Key) == 0 {
			return 0, ErrEmptyKey
		}
		return int64(len(op.Key) + len(op.End)), nil
	case OpRange:
		if op.Range == nil {
			return 0, Errorf(InvalidArgument, "invalid range operation: Range is nil")
		}
		return int64(len(op.Range.Key) + len(op.Range.End)), l.CheckRange(op.Range)
	case OpTxn:
		if op.Txn == nil {
			return 0, Errorf(InvalidArgument, "invalid transaction operation: Txn is nil")
		}
		return l.checkTxn(op.Txn, depth+1)
	}
	return 0, Errorf(InvalidArgument, "invalid operation kind %d", op.Kind)
}

func checkPut(op *Op) error {
	switch {
	case op.IgnoreValue && len(op.Value) > 0:
		return ErrValueProvided
	case op.IgnoreLease && op.Lease != 0:
		return ErrLeaseProvided
	case op.TTL < 0:
		return ErrInvalidTTL
	case op.TTL > MaxTTL:
		return ErrTTLTooLarge
	case op.Expires < 0:
		return Errorf(InvalidArgument, "invalid expiry time %d: must not be negative: %w", op.Expires, ErrInvalidTTL)
	case op.Expires > 0 && op.TTL == 0:
		return Errorf(InvalidArgument, "a put with an expiry time also needs the remaining TTL: %w", ErrInvalidTTL)
	}
	return nil
}

// CheckWatch returns an error if w is invalid. It accepts a negative Start, for which
// the store returns [ErrCompacted].
func (l Limits) CheckWatch(w *WatchRequest) error {
	if w.Progress < 0 {
		return Errorf(InvalidArgument, "invalid progress interval %v: must not be negative; 0 disables progress notifications", w.Progress)
	}
	return l.checkKeys(w.Key, w.End)
}

// CheckGrant returns an error if g is invalid.
func (l Limits) CheckGrant(g *Grant) error {
	switch {
	case g.ID < 0:
		return Errorf(InvalidArgument, "invalid lease ID %d: must not be negative", int64(g.ID))
	case g.TTL < time.Millisecond:
		return Errorf(InvalidArgument, "invalid lease TTL %v: must be at least 1ms: %w", g.TTL, ErrInvalidTTL)
	case g.TTL > MaxTTL:
		return ErrTTLTooLarge
	}
	return nil
}

func (l Limits) checkKeys(key, end []byte) error {
	if len(key) == 0 {
		return ErrEmptyKey
	}
	if n := max(len(key), len(end)); n > l.KeyBytes {
		return Errorf(InvalidArgument, "key of %d bytes is too large; the limit is %d (max-key-bytes): %w", n, l.KeyBytes, ErrKeyTooLarge)
	}
	return nil
}

// Clone returns a copy that shares no memory with kv.
func (kv KeyValue) Clone() KeyValue {
	kv.Key, kv.Value = bytes.Clone(kv.Key), bytes.Clone(kv.Value)
	return kv
}

func isTimeout(err error) bool  { return errors.Is(err, context.DeadlineExceeded) }
func isCanceled(err error) bool { return errors.Is(err, context.Canceled) }
