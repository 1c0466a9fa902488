package simulator

import (
	"bytes"
	"errors"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// equalResult reports whether the result of a member's state machine equals the result of the
// reference model.
func equalResult(want, got any) bool {
	switch want := want.(type) {
	case *kv.TxnResult:
		got, ok := got.(*kv.TxnResult)
		return ok && got != nil && equalTxn(want, got)
	case *kv.LeaseResult:
		got, ok := got.(*kv.LeaseResult)
		return ok && got.Header == want.Header && got.ID == want.ID && got.TTL == want.TTL && got.Left == want.Left
	case *kv.Quota:
		got, ok := got.(*kv.Quota)
		return ok && *got == *want
	case *kv.Header:
		got, ok := got.(*kv.Header)
		return ok && *got == *want
	case error:
		got, ok := got.(error)
		return ok && (errors.Is(got, want) || kv.CodeOf(got) == kv.CodeOf(want))
	}
	return false
}

// equalKV reports whether two key-value pairs are equal, including their metadata. A nil value
// equals an empty value.
func equalKV(a, b kv.KeyValue) bool {
	return bytes.Equal(a.Key, b.Key) && bytes.Equal(a.Value, b.Value) &&
		a.CreateRevision == b.CreateRevision && a.ModRevision == b.ModRevision &&
		a.Version == b.Version && a.Lease == b.Lease && a.Expires == b.Expires
}

func equalKVs(a, b []kv.KeyValue) bool { return slices.EqualFunc(a, b, equalKV) }

// equalTxn compares transaction results, except the headers of nested results.
func equalTxn(a, b *kv.TxnResult) bool {
	return a.Header == b.Header && equalBranch(a, b)
}

func equalBranch(a, b *kv.TxnResult) bool {
	return a.Succeeded == b.Succeeded && slices.EqualFunc(a.Ops, b.Ops, equalOp)
}

func equalOp(a, b kv.OpResult) bool {
	if a.Kind != b.Kind || a.Deleted != b.Deleted || !equalKVs(a.Prev, b.Prev) {
		return false
	}
	if (a.Range == nil) != (b.Range == nil) || (a.Txn == nil) != (b.Txn == nil) {
		return false
	}
	if a.Range != nil && (a.Range.Count != b.Range.Count || a.Range.More != b.Range.More || !equalKVs(a.Range.KVs, b.Range.KVs)) {
		return false
	}
	return a.Txn == nil || equalBranch(a.Txn, b.Txn)
}
