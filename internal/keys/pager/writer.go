package pager

import (
	"context"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// Writer executes the transactions of one CLI command. It links them, so that the history shows
// them as a single change; see [kv.Author.Continues]. It is safe for concurrent use.
type Writer struct {
	store kv.KV
	// This channel holds the revision of the first write, or 0 before that write. It also acts as a
	// lock: it is empty while the first write runs.
	first chan kv.Revision
}

// NewWriter returns a Writer for one change.
func NewWriter(s kv.KV) *Writer {
	w := &Writer{s, make(chan kv.Revision, 1)}
	w.first <- 0
	return w
}

// Txn executes one of the transactions that make up a large change.
func (w *Writer) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	// Get the revision of the Writer's first write, or 0 if there was none yet. This blocks while
	// another goroutine is making that write.
	first := <-w.first
	if first != 0 {
		w.first <- first
		var author kv.Author
		if known := kv.AuthorOf(ctx); known != nil {
			author = *known
		}
		// Link this transaction to the Writer's first one, so that the history shows them as one
		// change.
		author.Continues = first
		return w.store.Txn(kv.WithAuthor(ctx, author), t)
	}
	res, err := w.store.Txn(ctx, t)
	// Remember the revision only if the transaction has changed a key. If it has not, res.Revision
	// may belong to another client's write.
	if err == nil && slices.ContainsFunc(res.Ops, func(op kv.OpResult) bool { return op.Kind == kv.OpPut || op.Deleted > 0 }) {
		first = res.Revision
	}
	w.first <- first
	return res, err
}
