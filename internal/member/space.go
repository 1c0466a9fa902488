package member

import (
	"context"
	"errors"
	"slices"

	"github.com/concord-kv/concord/internal/keys/localfault"
	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/kv"
)

// keyOverhead is an upper bound for the memory of a version of a key, without its name and its
// value.
const keyOverhead = 512

// errNoDescriptors rejects a write because the process has run out of file descriptors. It
// deliberately does not match [kv.ErrNoSpace], or users would be advised to delete keys.
var errNoDescriptors = kv.WithNextStep(
	kv.Errorf(kv.ResourceExhausted, "the process of this member has too many open files, so nothing was written"),
	"close some files of the process, or raise its limit of open files (ulimit -n, LimitNOFILE)")

var errDiskFull = kv.Errorf(kv.ResourceExhausted, "the disk of this member's data directory is full, so nothing was written; "+
	"free some disk space: %w", kv.ErrNoSpace)

// fullLogError returns the error of a put while the log cannot allocate space. It sends clients
// elsewhere only if a majority has recently reported room. Otherwise they would try all members
// until their timeout, and never learn that they must delete keys.
func (n *Node) fullLogError() error {
	var err error = errDiskFull
	cause := "the disk of this member is full"
	if posix.LacksDescriptors(n.wal.AllocationError()) {
		err = errNoDescriptors
		cause = "the process of this member has too many open files"
	}
	if !n.replica.HasRoomWithout(uint64(n.id)) {
		return err
	}
	return localfault.Mark(err, cause)
}

// checkSpace rejects a transaction with a put if the disk is full or the memory limit is reached.
func (n *Node) checkSpace(ctx context.Context, t *kv.Txn, size int64) error {
	// Deletes still work on a full disk, because the log reserves space for them.
	if !hasPut(t) {
		return nil
	}
	if n.wal.DiskFull() && !n.replica.Paused() {
		return n.fullLogError()
	}
	return n.admit(size, func() error {
		// Skip the memory check if the transaction has large values. They are uploaded separately,
		// and [Node.beginUpload] checks the memory for them.
		if size > machine.DirectBytes && len(machine.UploadedValues(t, minStagedValue)) > 0 {
			return nil
		}
		err := n.memory.Admit(ctx, size)
		if errors.Is(err, kv.ErrNoMemory) && n.acceptsWhenFull(ctx, t, size) {
			return nil
		}
		return err
	})
}

// acceptsWhenFull reports whether to accept a transaction although the member has reached its
// memory limit.
func (n *Node) acceptsWhenFull(ctx context.Context, t *kv.Txn, size int64) bool {
	// Check whether the transaction processes an existing job of a work queue. Workers need such
	// writes to empty their queues, even when the memory is full.
	needed, isJob := n.jobMemory(queuekey.Classify(t), size)
	if isJob && n.memory.Borrow(needed) {
		return true
	}
	// Look for health check results and maintenance updates. These puts protect clients from dead
	// service instances, so they may be accepted even when the memory is full.
	puts := servicekey.ProtectivePuts(t)
	if len(puts) == 0 {
		return false
	}
	needed = size + int64(len(puts))*keyOverhead
	if n.memory.Borrow(needed) {
		return true
	}
	if n.authorizeTxn(ctx, t) != nil { // otherwise, the error would tell any caller whether an instance exists
		return false
	}
	unbounded := slices.ContainsFunc(puts, func(put kv.Op) bool { return !n.isBoundedByInstances(ctx, &put) })
	return !unbounded && n.memory.FitsState(needed)
}

// maxMaintenanceBytes limits the size of a write that disables a service instance while the memory
// is full. It leaves room for the user's explanation and a health check error.
const maxMaintenanceBytes = 2 << 10

// isBoundedByInstances reports whether the put writes a small key of which there are only a few per
// service instance or member. Such keys cannot exhaust the memory, because no new instances can
// register at the memory limit.
func (n *Node) isBoundedByInstances(ctx context.Context, put *kv.Op) bool {
	kind, ref := servicekey.Parse(string(put.Key))
	if writepath.IsCluster(ctx) {
		return kind != servicekey.Retained // the copies of a mass failure can double the size of all instances
	}
	isMaintenance := kind == servicekey.Maintenance || kind == servicekey.Health
	isSmall := len(put.Value) <= maxMaintenanceBytes && !put.IgnoreValue
	if !isMaintenance || !isSmall {
		return false
	}
	_, isRegistered := n.machine.Get(ref.InstanceKey())
	_, isRetained := n.machine.Get(ref.RetainedKey())
	return isRegistered || isRetained
}

// admit reserves memory for a write of the given size by calling reserve(). If memory is short, it
// returns one of two errors. After ErrLacksMemory, the client can try another member. After
// [kv.ErrNoMemory], it should not retry.
func (n *Node) admit(size int64, reserve func() error) error {
	if n.replica.Paused() {
		return writepath.ErrLacksMemory
	}
	err := reserve()
	if !errors.Is(err, kv.ErrNoMemory) {
		return err
	}
	s := n.replica.Status()
	othersCanAccept := s.OthersHaveRoom && n.memory.FitsOthers(size)
	if s.Paused || othersCanAccept {
		return writepath.ErrLacksMemory
	}
	return err
}

// hasPut reports whether a branch of t puts a key.
func hasPut(t *kv.Txn) bool {
	for _, ops := range [...][]kv.Op{t.Success, t.Failure} {
		for i := range ops {
			if ops[i].Kind == kv.OpPut {
				return true
			}
			if ops[i].Kind == kv.OpTxn && hasPut(ops[i].Txn) {
				return true
			}
		}
	}
	return false
}
