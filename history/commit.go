package history

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// UndoResult describes the writes of [Plan.Commit].
type UndoResult struct {
	// Revisions contains the revision of each transaction that the undo has written. To revert the
	// undo itself, undo these revisions.
	Revisions []kv.Revision
	// Keys is the number of keys that the undo has written. It writes them in the order of
	// [Plan.Changes], unless it has to reorder them to stay within a quota.
	Keys int
	// Warning describes a problem that has not prevented the undo, or is empty.
	Warning string
}

// Transactions returns the number of transactions that Commit needs.
func (p *Plan) Transactions() (n int) {
	for rest := p.Changes; len(rest) > 0; rest = rest[p.batch(rest):] {
		n++
	}
	return n
}

// batch returns how many of the changes fit into one transaction, at least one.
func (p *Plan) batch(changes []Change) int {
	limits, size := &p.Request.Limits, int64(0)
	for i := range changes {
		size += int64(2*len(changes[i].Key) + len(valueOf(changes[i].New))) // the comparison also contains the key
		if p.exempt[string(changes[i].Key)] {
			size += int64(len(changes[i].Key)) + 1
		}
		if i > 0 && (i == limits.Ops || size > limits.RequestBytes) {
			return i
		}
	}
	return len(changes)
}

// Commit writes the changes, unless [Plan.Check] returns an error. If a key has changed since the
// plan was made, its transaction writes nothing, and the error wraps [ErrConflict].
//
// After an error, the result describes the transactions that have succeeded. If the error matches
// [kv.ErrUnavailable], the outcome of the last transaction is unknown: it may also have succeeded.
// To revert the remaining keys, call [PlanUndo] with the same revisions or the same target
// revision, and commit that plan.
//
// If ctx ends, Commit waits up to 5 seconds for the outcome of the current transaction.
func (p *Plan) Commit(ctx context.Context) (res UndoResult, err error) {
	if err := p.Check(); err != nil {
		return res, err
	}
	writeCtx, cancel := retry.WithGrace(ctx, 5*time.Second)
	defer cancel()
	var batch []Change
	changes, reordered := slices.Clone(p.Changes), false
	for marked := p.mark(writeCtx, 0); res.Keys < len(p.Changes); {
		if err = ctx.Err(); err != nil {
			break
		}
		rest := changes[res.Keys:]
		batch = rest[:p.batch(rest)]
		slices.SortFunc(batch, func(a, b Change) int { return bytes.Compare(a.Key, b.Key) })
		var rev kv.Revision
		if rev, err = p.write(marked, batch); errors.Is(err, kv.ErrQuotaExceeded) && len(batch) < len(rest) && !reordered {
			reordered = true
			slices.SortStableFunc(rest, func(a, b Change) int { return cmp.Compare(a.growth(), b.growth()) })
			continue
		} else if errors.Is(err, kv.ErrSchemaViolation) && p.exempt == nil {
			// Call p.Violations for its side effect: it records in p.exempt which required keys the
			// undo may delete despite the schema. Then retry the write.
			_, _ = p.Violations(ctx)
			continue
		} else if err != nil {
			break
		}
		res.Revisions, res.Keys = append(res.Revisions, rev), res.Keys+len(batch)
		marked = p.mark(writeCtx, res.Revisions[0])
		if err := p.updateRecords(marked, batch, rev, res.Keys == len(p.Changes)); err != nil {
			res.Warning = "the restored keys may no longer belong to their applied configuration, and an adoption may remain: " + err.Error()
		}
		if p.Progress != nil {
			p.Progress(res.Keys)
		}
	}
	switch {
	case errors.Is(err, kv.ErrUnavailable) && res.Keys > 0:
		return res, fmt.Errorf("the undo has stopped after %d of %d keys, and may have written %d more: %w",
			res.Keys, len(p.Changes), len(batch), err)
	case err != nil && res.Keys > 0:
		return res, fmt.Errorf("the undo has stopped after %d of %d keys: %w", res.Keys, len(p.Changes), err)
	case errors.Is(err, ErrConflict):
		return res, fmt.Errorf("%w; nothing was written", err)
	}
	return res, err
}

// growth returns the bytes that c adds to a quota.
func (c *Change) growth() (n int) {
	if c.New != nil {
		n += len(c.Key) + len(c.New.Value)
	}
	if c.Old != nil {
		n -= len(c.Key) + len(c.Old.Value)
	}
	return n
}

// mark returns a context whose writes appear in the history as part of this undo. Pass the revision
// of the undo's first transaction, or 0 if there is none yet.
func (p *Plan) mark(ctx context.Context, first kv.Revision) context.Context {
	var author kv.Author
	if known := kv.AuthorOf(ctx); known != nil {
		author = *known
	} else if kv.CallerOf(ctx) == nil {
		author.Interface = kv.InterfaceEmbedded
	}
	author.Reverts, author.Restores, author.Continues = 0, p.Request.To, first
	// Check whether all transactions to revert (p.Records) belong to a single operation, such as
	// one large import.
	if n := len(p.Records); n > 0 &&
		!slices.ContainsFunc(p.Records[:n-1], func(r kv.HistoryRecord) bool { return r.Author.Continues != p.Records[n-1].Revision }) {
		// Record which operation this undo reverts, by storing the revision of that operation's
		// newest transaction.
		author.Reverts = p.Records[0].Revision
	} else if n > 0 && !slices.ContainsFunc(p.Changes, func(c Change) bool { return modRevision(c.New) >= p.Records[n-1].Revision }) {
		author.Restores = p.Records[n-1].Revision - 1
	}
	return kv.WithAuthor(ctx, author)
}

// op returns the write of c, without its TTL.
func (c *Change) op() kv.Op {
	if c.New == nil {
		return kv.Op{Kind: kv.OpDelete, Key: c.Key}
	}
	return kv.Op{Kind: kv.OpPut, Key: c.Key, Value: c.New.Value, Lease: c.New.Lease}
}

func (p *Plan) write(ctx context.Context, batch []Change) (kv.Revision, error) {
	t := kv.Txn{Compare: make([]kv.Compare, len(batch)), Success: make([]kv.Op, len(batch))}
	for i, c := range batch {
		t.Compare[i] = unchanged(c.Key, modRevision(c.Old))
		t.Success[i] = c.op()
		if c.New != nil {
			p.clock.SetExpiry(&t.Success[i], c.New.Expires)
		}
	}
	p.exempt.Apply(t.Success)
	res, err := p.store.Txn(ctx, t)
	switch {
	case errors.Is(err, kv.ErrLeaseNotFound):
		return 0, conflictError("the lease of a key has ended in the meantime")
	case err != nil && ctx.Err() != nil:
		return 0, kv.ErrUnavailable
	case err != nil:
		return 0, err
	case !res.Succeeded:
		return 0, p.conflict(ctx, batch)
	}
	return res.Revision, nil
}

func unchanged(key []byte, rev kv.Revision) kv.Compare {
	return kv.Compare{Key: key, Target: kv.CompareMod, Relation: kv.Equal, Number: int64(rev)}
}

// conflict returns the error for an undo transaction whose comparisons have failed. If possible,
// the error names a key of batch that another client has changed.
func (p *Plan) conflict(ctx context.Context, batch []Change) error {
	keys := make([][]byte, len(batch))
	for i := range batch {
		keys[i] = batch[i].Key
	}
	current, _ := p.readKeys(ctx, 0, keys) // ignore a failed read, because the conflict is the more important error
	for i, k := range current.KVs {
		if modRevision(k) != modRevision(batch[i].Old) {
			return conflictError("another client has changed %s in the meantime", quote(keys[i]))
		}
	}
	return ErrConflict
}
