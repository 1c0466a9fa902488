package member

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// minStagedValue is a size in bytes. In a large transaction, values of at least this size are
// uploaded in advance, in separate log entries.
const minStagedValue = 32 << 10

// largeTxn runs a transaction with large values. It first uploads these values in pieces, one log
// entry per piece, so that heartbeats and small writes are not delayed. It then proposes the
// transaction itself, which makes the values visible.
func (n *Node) largeTxn(ctx context.Context, c *events.Call, t *kv.Txn, size int64) (kv.TxnResult, error) {
	values := machine.UploadedValues(t, minStagedValue)
	if len(values) == 0 {
		return n.writeTxn(ctx, c, t, size)
	}
	if err := cmp.Or(n.authorizeTxn(ctx, t), n.machine.CheckUpload(t)); err != nil {
		return kv.TxnResult{}, err
	}
	check, err := n.checkRules(ctx, t, size)
	if err != nil {
		return kv.TxnResult{}, err
	}
	var total int64
	for _, value := range values {
		total += int64(len(value))
	}
	if err := n.beginUpload(ctx, total); err != nil {
		return kv.TxnResult{}, err
	}
	defer n.memory.EndUpload(total)
	var id machine.UploadID
	_, _ = rand.Read(id[:]) // never returns an error
	if err := n.sendValues(ctx, id, values, total); err != nil {
		n.discardUpload(ctx, id)
		return kv.TxnResult{}, kv.Errorf(kv.CodeOf(err), "cannot store a large value: %v; the transaction was not executed", err)
	}
	result, err := n.path.Propose(ctx, writepath.Options{Call: c, Except: writepath.ConflictChecked}, func(dst []byte) []byte {
		return check.Append(machine.EncodeUploadTxn(dst, t, id, minStagedValue))
	})
	if err != nil {
		return kv.TxnResult{}, n.rules.Explain(&check, err)
	}
	return txnResult(result)
}

// sendValues proposes large values in pieces. total is the size of all values in bytes.
func (n *Node) sendValues(ctx context.Context, id machine.UploadID, values [][]byte, total int64) error {
	offset := int64(0)
	for _, value := range values {
		for len(value) > 0 {
			piece := value[:min(len(value), machine.PieceBytes)]
			if _, err := n.path.Propose(ctx, writepath.Options{Except: writepath.ConflictChecked}, func(dst []byte) []byte {
				return machine.EncodePiece(dst, machine.Piece{Upload: id, Offset: offset, Total: total}, piece)
			}); err != nil {
				return err
			}
			offset += int64(len(piece))
			value = value[len(piece):]
		}
	}
	return nil
}

// discardUpload removes the stored pieces of a failed large write, even if ctx has ended. If the
// removal fails, the pieces expire after a minute.
func (n *Node) discardUpload(ctx context.Context, id machine.UploadID) {
	short, cancel := context.WithTimeout(kv.WithoutCaller(context.WithoutCancel(ctx)), peercall.Unit(n.cfg.ElectionTimeout)/2)
	defer cancel()
	_, _ = n.path.Propose(short, writepath.Options{Except: writepath.ConflictChecked}, func(dst []byte) []byte {
		return machine.EncodeDiscard(dst, id)
	})
}

// compactPoll is how often a large write checks whether a compaction has freed enough memory.
const compactPoll = 10 * time.Millisecond

// beginUpload reserves memory for writing large values. The argument is their total size in bytes.
// It returns an error if too little memory is free. After success, the caller must release the
// memory with EndUpload.
func (n *Node) beginUpload(ctx context.Context, size int64) error {
	needed := 2 * size // see memlimit.Monitor.BeginUpload
	return n.admit(needed, func() error { return n.reserveUpload(ctx, size) })
}

// reserveUpload reserves memory for large values. If the history of old revisions leaves too little
// free memory, reserveUpload first compacts the history.
func (n *Node) reserveUpload(ctx context.Context, size int64) error {
	// Compute how much memory a compaction could free. Do so before BeginUpload: if that call fails
	// and a compaction runs right after it, there would seem to be nothing to free, and the upload
	// would be rejected needlessly.
	retain := n.memory.MinHistory()
	reclaimable := n.reclaimableBytes()
	err := n.memory.BeginUpload(ctx, size)
	if !errors.Is(err, kv.ErrNoMemory) || n.cfg.Compaction != nil {
		return err
	}
	if !n.memory.Fits(size, reclaimable) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*peercall.Timeout(n.cfg.ElectionTimeout))
	defer cancel()
	if rev := n.machine.RevisionWithin(retain); rev > n.machine.CompactRevision() {
		// Ignore ErrCompacted: another client has already compacted to a later revision.
		compact := func(dst []byte) []byte { return machine.EncodeCompact(dst, rev) }
		_, compactErr := n.path.Propose(writepath.AsCluster(kv.WithoutCaller(ctx)), writepath.Options{Except: writepath.ConflictChecked}, compact)
		if compactErr != nil && !errors.Is(compactErr, kv.ErrCompacted) {
			return err
		}
	}
	for errors.Is(err, kv.ErrNoMemory) {
		select { // the state machine frees the memory in small steps
		case <-ctx.Done():
			return err
		case <-time.After(compactPoll):
			err = n.memory.BeginUpload(ctx, size)
		}
	}
	return err
}
