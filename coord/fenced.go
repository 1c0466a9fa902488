package coord

import (
	"context"

	"github.com/concord-kv/concord/kv"
)

// Fenced returns a store whose transactions change keys only while the lock l is held. The store
// checks this condition in the same transaction, so that a process which was suspended, and
// lost the lock in the meantime, cannot write. Such a transaction returns [ErrLost].
//
// Transactions that only read, watches and leases do not depend on the lock.
func Fenced(s kv.Store, l *Lock) kv.Store { return fenced{Store: s, held: l.Held()} }

// FencedBy is like [Fenced] for a lock that another process holds. key and token are its [Lock.Key]
// and [Lock.Token].
func FencedBy(s kv.Store, key string, token kv.Revision) kv.Store {
	if token == 0 {
		token = -1 // 0 would match a missing key
	}
	return fenced{Store: s, held: createdAt([]byte(key), token)}
}

func createdAt(key []byte, rev kv.Revision) kv.Compare {
	return kv.Compare{Key: key, Target: kv.CompareCreate, Number: int64(rev)}
}

// fenced is a store whose writes succeed only while a lock is held. It adds a comparison to each
// transaction that writes.
type fenced struct {
	kv.Store
	held kv.Compare
}

func (f fenced) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if t.ReadOnly() {
		return f.Store.Txn(ctx, t)
	}
	outer := kv.Txn{Compare: []kv.Compare{f.held}, Success: t.Success, ID: t.ID, Reserve: t.Reserve}
	// If t has conditions, nest it inside the outer transaction, which checks the lock. Both
	// branches of t then run only while the lock is held.
	nested := len(t.Compare) > 0
	if nested {
		t.ID = kv.RequestID{}
		t.Reserve = nil
		outer.Success = []kv.Op{{Kind: kv.OpTxn, Txn: &t}}
	}
	res, err := f.Store.Txn(ctx, outer)
	switch {
	case err != nil:
		return kv.TxnResult{}, err
	case !res.Succeeded:
		return kv.TxnResult{}, kv.Errorf(kv.FailedPrecondition, "nothing was changed: %w", ErrLost)
	case nested:
		inner := *res.Ops[0].Txn
		inner.Header = res.Header
		return inner, nil
	}
	return res, nil
}
