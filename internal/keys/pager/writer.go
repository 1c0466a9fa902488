package pager

import (
	"context"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// Writer executes the transactions of one CLI command. It links them, so that the history shows them as a single change; see
// [kv.Author.Continues]. It is safe for concurrent use.
type Writer struct {
	store kv.KV
	// This channel holds one value: the revision of the Writer's first write, or 0 if there was none yet. A transaction that takes out
	// 0 puts a value back only when it has finished. Other transactions thus wait for the first write.
	first chan kv.Revision
}

// NewWriter returns a Writer for one change.
func NewWriter(s kv.KV) *Writer {
	w := &Writer{s, make(chan kv.Revision, 1)}
	w.first <- 0
	return w
}

// Txn executes one of the transactions that together form a large change. To link them in the history, each one stores the revision of
// the first write in [kv.Author.Continues]. Until that revision is known, concurrent calls run one at a time.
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
	// Remember the revision of the first transaction that changes a key. Later transactions name it in Author.Continues, so that the
	// history shows them as one change. A transaction without changes has no revision of its own: res.Revision may come from another
	// client's write.
	if err == nil && slices.ContainsFunc(res.Ops, func(op kv.OpResult) bool { return op.Kind == kv.OpPut || op.Deleted > 0 }) {
		first = res.Revision
	}
	w.first <- first
	return res, err
}
