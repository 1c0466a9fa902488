package kv

import (
	"bytes"
	"container/heap"
	"math"
	"slices"
)

type change struct {
	key []byte
	end []byte // the first key after a deleted range; nil for a put
	// op is the index of the operation in Txn.Success or Txn.Failure. All changes of a nested
	// transaction have the same index.
	op     int
	nested bool
}

// checkDuplicates returns ErrDuplicateKey if a branch of t changes a key twice. Like etcd, it
// allows two exceptions:
//   - A nested transaction puts a key, and a later nested transaction deletes it.
//   - A put falls into a deleted range that has no upper bound.
//
// Source: etcd, server/etcdserver/api/v3rpc/key.go, checkIntervals.
func checkDuplicates(t *Txn) error {
	for _, ops := range [...][]Op{t.Success, t.Failure} {
		if _, err := branchChanges(ops); err != nil {
			return err
		}
	}
	return nil
}

// branchChanges returns the changes of ops, or ErrDuplicateKey. The two branches of a
// nested transaction may change the same keys, because only one of them runs.
func branchChanges(ops []Op) ([]change, error) {
	if len(ops) == 1 && ops[0].Kind == OpPut {
		return []change{{key: ops[0].Key}}, nil
	}
	var all []change
	for i := range ops {
		op := &ops[i]
		switch op.Kind {
		case OpPut:
			all = append(all, change{key: op.Key, op: i})
		case OpDelete:
			switch {
			case len(op.End) == 0:
				all = append(all, change{key: op.Key, end: append(slices.Clip(op.Key), 0), op: i})
			case bytes.Compare(op.Key, op.End) < 0: // neither empty nor without an upper bound
				all = append(all, change{key: op.Key, end: op.End, op: i})
			}
		case OpTxn:
			for _, branch := range [...][]Op{op.Txn.Success, op.Txn.Failure} {
				inner, err := branchChanges(branch)
				if err != nil {
					return nil, err
				}
				for _, c := range inner {
					c.op, c.nested = i, true
					all = append(all, c)
				}
			}
		}
	}
	if conflict(all) {
		return nil, ErrDuplicateKey
	}
	return all, nil
}

// conflict reports whether two operations put the same key, or one puts a key that
// another deletes. It sorts the changes by key and reads them once, because an
// algorithm with quadratic time would allow a request to block a member.
func conflict(changes []change) bool {
	slices.SortFunc(changes, func(a, b change) int {
		if c := bytes.Compare(a.key, b.key); c != 0 || (a.end == nil) == (b.end == nil) {
			return c
		}
		return bytes.Compare(b.end, a.end) // process a delete before the put of its first key
	})
	var deletes deleteHeap
	var last *change // the last put
	for i := range changes {
		c := &changes[i]
		if c.end != nil {
			heap.Push(&deletes, c)
			continue
		}
		for len(deletes) > 0 && bytes.Compare(deletes[0].end, c.key) <= 0 {
			heap.Pop(&deletes)
		}
		// Check this put against the deletes whose range contains its key. A delete conflicts if
		// its order() < before. As in etcd, a put in a nested transaction does not conflict with a
		// delete in a later nested transaction.
		before := math.MaxInt
		if c.nested {
			before = c.op
		}
		if len(deletes) > 0 && deletes[0].order() < before || last != nil && last.op != c.op && bytes.Equal(last.key, c.key) {
			return true
		}
		last = c
	}
	return false
}

// order returns the sort key of a delete operation in a deleteHeap. Top-level deletes sort first,
// followed by the deletes of nested transactions in execution order.
func (c *change) order() int {
	if c.nested {
		// Sort a nested delete by the position of its transaction, because it does not conflict
		// with the puts of earlier nested transactions; see checkDuplicates.
		return c.op
	}
	return -1
}

// deleteHeap holds the delete operations that [conflict] must still compare with puts. It is a
// min-heap, ordered by [change.order].
type deleteHeap []*change

func (h deleteHeap) Len() int           { return len(h) }
func (h deleteHeap) Less(i, j int) bool { return h[i].order() < h[j].order() }
func (h deleteHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *deleteHeap) Push(x any)        { *h = append(*h, x.(*change)) }
func (h *deleteHeap) Pop() any {
	last := len(*h) - 1
	x := (*h)[last]
	*h = (*h)[:last]
	return x
}
