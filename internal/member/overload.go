package member

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"slices"

	"github.com/concord-kv/concord/internal/sys/resources"
	"github.com/concord-kv/concord/internal/sys/workqueue"
	"github.com/concord-kv/concord/kv"
)

// The long reads and the writes of a server's clients wait in queues, so that heartbeats and lease
// renewals never wait behind all of them. Calls of the member and of an embedding program do not.
const (
	// longReadsPerCore limits the reads that compete with Raft for the CPU. It is above 1, so that
	// a few very long reads do not block all others.
	longReadsPerCore = 4
	// longReadsAtBarrier limits the reads that wait for the barrier or for a core. The barrier
	// wakes its reads together, and Raft would wait for the CPU behind thousands of them.
	longReadsAtBarrier = 256
	// A read is long if it visits more than shortRead keys.
	shortRead = 256

	// A write counts with writeOverhead bytes more than its size; see [resources.Budget.Writes].
	writeOverhead = 1 << 10
)

type clientQueues struct{ barrier, longReads, writes *workqueue.Queue }

// newClientQueues returns the queues for a memory limit in bytes; 0 means no limit.
func newClientQueues(memoryLimit int64) clientQueues {
	writeBytes := int64(math.MaxInt64)
	if memoryLimit > 0 {
		writeBytes = resources.Budget(memoryLimit).Writes()
	}
	return clientQueues{
		barrier:   workqueue.New(longReadsAtBarrier),
		longReads: workqueue.New(int64(longReadsPerCore * runtime.GOMAXPROCS(0))),
		writes:    workqueue.New(writeBytes),
	}
}

// enter waits in q. Its error matches [kv.ErrOverloaded] also if ctx has ended, because the call
// has had no effect. A later step of a call gets only the error of ctx; see [workqueue.Started].
func enter(ctx context.Context, q *workqueue.Queue, weight int64) error {
	switch err := q.Enter(ctx, weight); {
	case errors.Is(err, workqueue.ErrFull):
		return kv.ErrOverloaded
	case err != nil && workqueue.HasStarted(ctx):
		return err
	case err != nil:
		return fmt.Errorf("%w: %w", kv.ErrOverloaded, err)
	}
	return nil
}

// awaitWrite waits until a write of size bytes may be proposed. If queued is true, the caller must
// call endWrite.
func (n *Node) awaitWrite(ctx context.Context, size int64) (queued bool, err error) {
	if kv.CallerOf(ctx) == nil {
		return false, nil
	}
	if err := enter(ctx, n.queues.writes, size+writeOverhead); err != nil {
		return false, err
	}
	return true, nil
}

func (n *Node) endWrite(size int64) { n.queues.writes.Leave(size + writeOverhead) }

// awaitRead passes the barrier of a read, and then waits until the ranges may be read. It precedes
// the view, which would keep old revisions in memory. If queued is true, the caller must call
// endRead.
func (n *Node) awaitRead(ctx context.Context, level kv.ReadLevel, ranges ...*kv.Range) (queued bool, err error) {
	if kv.CallerOf(ctx) == nil || !slices.ContainsFunc(ranges, canBeLong) {
		return false, n.path.DataBarrier(ctx, level)
	}
	if level != kv.Eventual { // such a read must not wait behind those that need a leader
		entered, _, err := n.enterIfLong(ctx, n.queues.barrier, ranges)
		if err != nil {
			return false, err
		}
		if entered {
			defer n.queues.barrier.Leave(1)
		}
	}
	if err := n.path.DataBarrier(ctx, level); err != nil {
		return false, err
	}
	queued, mayHaveWaited, err := n.enterIfLong(ctx, n.queues.longReads, ranges)
	if !mayHaveWaited {
		return queued, err
	}
	// The data may have been found to be wrong during the wait.
	if err := n.path.DataBarrier(ctx, kv.Eventual); err != nil {
		n.endRead()
		return false, err
	}
	return true, nil
}

// enterIfLong takes a free place in q. If there is none, only a long read waits for one.
func (n *Node) enterIfLong(ctx context.Context, q *workqueue.Queue, ranges []*kv.Range) (entered, mayHaveWaited bool, err error) {
	if q.TryEnter(1) {
		return true, false, nil
	}
	if n.keysToVisit(ranges) <= shortRead {
		return false, false, nil
	}
	if err := enter(ctx, q, 1); err != nil {
		return false, false, err
	}
	return true, true, nil
}

func (n *Node) endRead() { n.queues.longReads.Leave(1) }

// canBeLong reports whether r visits more than shortRead keys if its range has so many.
func canBeLong(r *kv.Range) bool {
	isSorted := r.Sort.By != kv.SortByKey || r.Sort.Order == kv.Descending
	isFiltered := r.MinMod|r.MaxMod|r.MinCreate|r.MaxCreate != 0
	endsEarly := r.CountOnly || r.Limit > 0 && r.Limit <= shortRead
	return len(r.End) > 0 && (isSorted || isFiltered || !endsEarly)
}

// keysToVisit estimates the work of the ranges from the current counts of the tree, until it
// exceeds shortRead.
func (n *Node) keysToVisit(ranges []*kv.Range) (keys int64) {
	view := n.machine.View()
	defer view.Close()
	for _, r := range ranges {
		if keys <= shortRead && canBeLong(r) {
			counted, _ := view.Range(&kv.Range{Key: r.Key, End: r.End, CountOnly: true}) // the read itself reports an error
			keys += counted.Count
		}
	}
	return keys
}

// appendRanges appends the reads of both branches of t.
func appendRanges(ranges []*kv.Range, t *kv.Txn) []*kv.Range {
	for _, ops := range [...][]kv.Op{t.Success, t.Failure} {
		for i := range ops {
			switch ops[i].Kind {
			case kv.OpRange:
				ranges = append(ranges, ops[i].Range)
			case kv.OpTxn:
				ranges = appendRanges(ranges, ops[i].Txn)
			}
		}
	}
	return ranges
}
