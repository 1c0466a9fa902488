// Package history compares, attributes and reverts the changes of keys. It works with a client of a
// cluster and with an embedded member; docs/reference/history.md describes the behaviour.
//
//	plan, err := history.PlanUndo(ctx, c, history.UndoRequest{Revisions: []kv.Revision{17}})
//	if err == nil {
//		_, err = plan.Commit(ctx)
//	}
//
// To record a message with a change, pass a context from [kv.WithAuthor].
//
// No function guesses a value. A result lists the keys and the revisions that the journal does not
// contain.
package history

import (
	"bytes"
	"context"
	"iter"
	"slices"
	"time"

	"github.com/concord-kv/concord/kv"
)

// Store is a key-value store that also provides its history. A *client.Client implements Store. For
// an embedded member, use [Join].
type Store interface {
	kv.Store
	kv.History
}

// Join combines a key-value store and its history into a [Store]. For an embedded member, call
// Join(node, node.History()). The member records changes only if history is enabled for its
// cluster, for example with the option concord.EnableHistory.
func Join(s kv.Store, h kv.History) Store { return joined{s, h} }

type joined struct {
	kv.Store
	kv.History
}

// Pages yields the pages of a query until the last one, or until an error. A page can be empty.
func Pages(ctx context.Context, h kv.History, q kv.HistoryQuery) iter.Seq2[kv.HistoryPage, error] {
	return func(yield func(kv.HistoryPage, error) bool) {
		for q := q; ; {
			page, err := h.Records(ctx, q)
			if !yield(page, err) || err != nil || page.Continue == "" {
				return
			}
			q.Continue = page.Continue
		}
	}
}

// Change is the difference between two states of a key. Old or New is nil if the key does not exist
// in that state.
type Change struct {
	Key      []byte
	Old, New *kv.KeyValue
}

// changeOverhead is the approximate memory of a Change without its keys and values.
const changeOverhead = 256

func (c *Change) size() int64 {
	return changeOverhead + int64(len(c.Key)+len(valueOf(c.Old))+len(valueOf(c.New)))
}

func valueOf(k *kv.KeyValue) []byte {
	if k == nil {
		return nil
	}
	return k.Value
}

func modRevision(k *kv.KeyValue) kv.Revision {
	if k == nil {
		return 0
	}
	return k.ModRevision
}

// sameExpiry is the tolerance for comparing expiry times. The stored history can contain keys that
// were restored below feature level 5, and so did not get their exact old expiry time.
const sameExpiry = 2 * time.Second

// equal reports whether two states of a key have the same value, the same lease and about the same
// expiry time.
func equal(a, b *kv.KeyValue) bool {
	if a == nil || b == nil {
		return a == b
	}
	return bytes.Equal(a.Value, b.Value) && a.Lease == b.Lease &&
		(a.Expires == 0) == (b.Expires == 0) && a.Expires.Sub(b.Expires).Abs() <= sameExpiry
}

func isTemporary(k *kv.KeyValue) bool { return k != nil && (k.Lease != 0 || k.Expires != 0) }

// isHidden reports whether a range read must omit the key. Keys under [kv.ReservedPrefix] are
// visible only if the range starts under that prefix.
func isHidden(key, first []byte) bool {
	return bytes.HasPrefix(key, []byte(kv.ReservedPrefix)) && !bytes.HasPrefix(first, []byte(kv.ReservedPrefix))
}

func addGaps(all, more []kv.HistoryGap) []kv.HistoryGap {
	for _, g := range more {
		if !slices.ContainsFunc(all, func(known kv.HistoryGap) bool {
			return known.Series == g.Series && known.From == g.From && known.To == g.To
		}) {
			all = append(all, g)
		}
	}
	return all
}

// mainGap returns the first history gap that affects ordinary keys, which have no lease or TTL. It
// returns nil if there is none.
func mainGap(gaps []kv.HistoryGap) *kv.HistoryGap {
	for i := range gaps {
		if gaps[i].Series == 0 || gaps[i].Series == kv.SeriesMain {
			return &gaps[i]
		}
	}
	return nil
}

// budget adds up the memory of a result.
type budget struct {
	reserve func(bytes int64) error // can be nil
	total   int64
}

func (b *budget) add(bytes int64) error {
	b.total += bytes
	if b.reserve == nil {
		return nil
	}
	return b.reserve(b.total)
}
