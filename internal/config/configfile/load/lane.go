package load

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// lane is one of the concurrent writers of an import. It writes its share of the input lines in
// order.
type lane struct {
	loader *loader
	// This key stores the number of the last line written. Each transaction compares and updates
	// it, so a retry never writes a line twice.
	record string

	done     int         // the number of the last input line that the lane has written, or 0
	revision kv.Revision // the last change of the key that stores done; 0 if the key does not exist

	batch []item
	index map[string]int // from each key in the batch to its position
	bytes int
	lines int // in the batch, including those that a later line replaced
	last  int // the last line of the batch
}

func (l *lane) run(ctx context.Context, input <-chan item) error {
	if l.loader.request.ID != "" {
		if err := l.readRecord(ctx); err != nil {
			return fmt.Errorf("read the progress of an earlier import: %w", err)
		}
	}
	l.index = map[string]int{}
	earlier := earlierImport{done: l.done, revision: l.revision}
	for it := range input {
		var err error
		if it.number <= earlier.done {
			earlier.items, earlier.bytes = append(earlier.items, it), earlier.bytes+len(it.op.Value)
		}
		if it.number > earlier.done || len(earlier.items) == batchOps || earlier.bytes > batchBytes {
			err = l.repair(ctx, &earlier)
		}
		if err == nil && it.number > earlier.done {
			err = l.add(ctx, it)
		}
		if err != nil {
			return err
		}
	}
	if err := cmp.Or(ctx.Err(), l.repair(ctx, &earlier)); err != nil {
		return err
	}
	return l.flush(ctx)
}

// earlierImport describes how far an interrupted, earlier import of the same input has got.
type earlierImport struct {
	done     int
	revision kv.Revision // the revision of its last write
	items    []item      // items that it has written, and whose keys repair has not checked yet
	bytes    int
}

// repair rewrites the keys that were changed or deleted after an interrupted import had written
// them.
func (l *lane) repair(ctx context.Context, e *earlierImport) error {
	if len(e.items) == 0 {
		return nil
	}
	keys := make([][]byte, len(e.items))
	for i := range e.items {
		keys[i] = e.items[i].op.Key
	}
	current, err := kv.GetKeys(ctx, l.loader.store, 0, keys...)
	unreadable := err != nil && kv.CodeOf(err) == kv.PermissionDenied
	if err != nil && !unreadable {
		return fmt.Errorf("read the keys of an earlier import: %w", err)
	}
	for i, it := range e.items {
		// Skip the input line if nobody has changed its key since the interrupted import wrote it.
		// A key that this repair has rewritten counts as changed, so the last input line for that
		// key still decides its value.
		if !unreadable && current.KVs[i] != nil && current.KVs[i].ModRevision <= e.revision {
			l.loader.count(func(s *Summary) { s.Continued++ })
		} else if err := l.add(ctx, it); err != nil {
			return err
		}
	}
	e.items, e.bytes = e.items[:0], 0
	return nil
}

// readRecord loads the saved progress of this import worker from the store. It sets l.done to the
// number of the last imported line.
func (l *lane) readRecord(ctx context.Context) error {
	k, err := kv.Get(ctx, l.loader.store, l.record, kv.Strong)
	if errors.Is(err, kv.ErrKeyNotFound) {
		l.done, l.revision = 0, 0
		return nil
	}
	if err != nil {
		return err
	}
	l.revision = k.ModRevision
	l.done, err = strconv.Atoi(string(k.Value))
	return err
}

func (l *lane) add(ctx context.Context, it item) error {
	size := len(it.op.Key) + len(it.op.Value)
	if len(l.batch) == batchOps || l.lines == batchLines || len(l.batch) > 0 && l.bytes+size > batchBytes {
		if err := l.flush(ctx); err != nil {
			return err
		}
	}
	if i, ok := l.index[string(it.op.Key)]; ok {
		l.batch[i] = it // a transaction can write each key only once
	} else {
		l.index[string(it.op.Key)] = len(l.batch)
		l.batch = append(l.batch, it)
	}
	l.bytes += size
	l.lines++
	l.last = it.number
	return nil
}

func (l *lane) flush(ctx context.Context) error {
	if len(l.batch) == 0 {
		return nil
	}
	t := kv.Txn{Success: make([]kv.Op, len(l.batch), len(l.batch)+1)}
	for i := range l.batch {
		t.Success[i] = l.batch[i].op
	}
	if l.loader.request.ID != "" {
		t.Compare = []kv.Compare{{Key: []byte(l.record), Target: kv.CompareMod, Relation: kv.Equal, Number: int64(l.revision)}}
		t.Success = append(t.Success, kv.Op{Kind: kv.OpPut, Key: []byte(l.record), Value: strconv.AppendInt(nil, int64(l.last), 10)})
	}
	if err := l.commit(ctx, t); err != nil {
		return l.lineError(err)
	}
	l.loader.written(l.lines)
	l.batch, l.bytes, l.lines = l.batch[:0], 0, 0
	clear(l.index)
	return nil
}

const (
	// patience is the maximum time for which a transaction is retried while the cluster is
	// unavailable.
	patience = time.Minute
	// The pauses between two attempts.
	firstPause, maxPause = 50 * time.Millisecond, 2 * time.Second
)

// errOtherImport means that another process has changed the key that stores the import's progress.
var errOtherImport = errors.New("another process is importing the same input; wait until that import has ended")

func (l *lane) commit(ctx context.Context, t kv.Txn) error {
	started, pause := time.Now(), retry.Backoff{First: firstPause, Max: maxPause}
	for {
		res, err := l.loader.writer.Txn(ctx, t)
		if err == nil && res.Succeeded {
			l.revision = res.Revision
			return nil
		}
		// The comparison has failed, so the key that records the import's progress has changed.
		// Either an earlier attempt of this transaction has succeeded, or another process imports
		// the same lines.
		if err == nil {
			if err = l.readRecord(ctx); err == nil && l.done != l.last {
				return errOtherImport
			}
			if err == nil {
				return nil
			}
		}
		if !l.repeatable(err) || time.Since(started) > patience || !pause.Wait(ctx) {
			return err
		}
	}
}

// repeatable reports whether a write that has failed with err may be retried. The error must be
// temporary. If the write may have succeeded, a retry also needs a request ID, so that no key is
// written twice.
func (l *lane) repeatable(err error) bool {
	return retry.Temporary(err) && (l.loader.request.ID != "" || !outcomeUnknown(err))
}

// outcomeUnknown reports whether a transaction that failed with err may have been applied.
func outcomeUnknown(err error) bool {
	return errors.Is(err, kv.ErrUnavailable) || kv.CodeOf(err) == kv.Canceled
}

// lineError adds a line number to err, the error of a transaction. The number points to the input
// line that probably caused the error. If that line is unknown, err is returned unchanged.
func (l *lane) lineError(err error) error {
	var size func(op *kv.Op) int
	switch {
	case errors.Is(err, kv.ErrKeyTooLarge):
		size = func(op *kv.Op) int { return len(op.Key) }
	case errors.Is(err, kv.ErrRequestTooLarge):
		size = func(op *kv.Op) int { return len(op.Value) }
	case errors.Is(err, kv.ErrLeaseNotFound):
		size = func(op *kv.Op) int { return min(1, int(op.Lease)) }
	default:
		return err
	}
	largest := &l.batch[0]
	for i := range l.batch {
		if it := &l.batch[i]; size(&it.op) > size(&largest.op) {
			largest = it
		}
	}
	return &LineError{Line: largest.line, Err: err}
}
