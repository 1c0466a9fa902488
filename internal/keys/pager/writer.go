package pager

import (
	"context"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// Writer executes the transactions of one command, and marks them as one change for the history; see
// [kv.Author.Continues]. It is safe for concurrent use.
type Writer struct {
	store kv.KV
	// first is a channel with one element: the revision of the first write, or 0 before that write. While the element is 0, a transaction
	// takes it out of the channel for as long as it runs, so that the other transactions wait.
	first chan kv.Revision
}

// NewWriter returns a Writer for one change.
func NewWriter(s kv.KV) *Writer {
	w := &Writer{s, make(chan kv.Revision, 1)}
	w.first <- 0
	return w
}

// Txn executes t. Transactions run one at a time until one of them has changed a key, because the later transactions must carry the
// revision of that first change.
func (w *Writer) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	first := <-w.first
	if first != 0 {
		w.first <- first
		var author kv.Author
		if known := kv.AuthorOf(ctx); known != nil {
			author = *known
		}
		author.Continues = first
		return w.store.Txn(kv.WithAuthor(ctx, author), t)
	}
	res, err := w.store.Txn(ctx, t)
	// Remember the revision as that of the first write only if the transaction has changed a key. Otherwise it can be the revision of
	// another client's change.
	if err == nil && slices.ContainsFunc(res.Ops, func(op kv.OpResult) bool { return op.Kind == kv.OpPut || op.Deleted > 0 }) {
		first = res.Revision
	}
	w.first <- first
	return res, err
}
