package member

import (
	"context"
	"errors"
	"slices"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/kv"
)

// keyOverhead is an upper bound for the memory of a version of a key, without its name and its value.
const keyOverhead = 512

// errNoDescriptors rejects a write because the process has run out of file descriptors. It deliberately does not match [kv.ErrNoSpace],
// or users would be advised to delete keys.
var errNoDescriptors = kv.WithNextStep(
	kv.Errorf(kv.ResourceExhausted, "the process of this member has too many open files, so nothing was written"),
	"close some files of the process, or raise its limit of open files (ulimit -n, LimitNOFILE)")

// checkSpace rejects a transaction with a put if the disk is full or the memory limit is reached. Deletes, compaction and lease expiry
// still work, because the log reserves disk space for them.
//
// Large values are sent in separate log entries; [Node.beginUpload] checks the memory for those.
func (n *Node) checkSpace(ctx context.Context, t *kv.Txn, size int64) error {
	if !hasPut(t) {
		return nil
	}
	if n.wal.DiskFull() && !n.replica.Paused() {
		if posix.LacksDescriptors(n.wal.AllocationError()) {
			return errNoDescriptors
		}
		return kv.Errorf(kv.ResourceExhausted, "the disk of this member's data directory is full, so nothing was written; "+
			"free some disk space: %w", kv.ErrNoSpace)
	}
	return n.admit(size, func() error {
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

// acceptsWhenFull reports whether to accept t although the member has reached its memory limit. Two kinds of writes can pass. Writes of
// queue workers pass, so that queues can be emptied. Writes for health checks and service maintenance pass, so that dead service
// instances stop getting traffic.
func (n *Node) acceptsWhenFull(ctx context.Context, t *kv.Txn, size int64) bool {
	needed, isJob := n.jobMemory(t, size)
	if isJob && n.memory.Borrow(needed) {
		return true
	}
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

// maxMaintenanceBytes applies while the member's memory is full. A client may then still disable a service instance, by writing a value
// of at most this size. The size leaves room for two texts: why the instance is disabled, and why its health check has failed.
const maxMaintenanceBytes = 2 << 10

// isBoundedByInstances reports whether a write to the service registry is safe even at the memory limit. It is safe for small keys of
// which each service instance or member has only a few, such as the health status. Their number is bounded, because no new instances
// can register at the limit.
func (n *Node) isBoundedByInstances(ctx context.Context, put *kv.Op) bool {
	kind, ref := servicekey.Parse(string(put.Key))
	if isCluster(ctx) {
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

// admit reserves memory for a write of the given size by calling reserve(). If memory is short, it returns one of two errors. After
// errLacksMemory, the client can try another member. After [kv.ErrNoMemory], it should not retry.
func (n *Node) admit(size int64, reserve func() error) error {
	if n.replica.Paused() {
		return errLacksMemory
	}
	err := reserve()
	if !errors.Is(err, kv.ErrNoMemory) {
		return err
	}
	s := n.replica.Status()
	othersCanAccept := s.OthersHaveRoom && n.memory.FitsOthers(size)
	if s.Paused || othersCanAccept {
		return errLacksMemory
	}
	return err
}

// errLacksMemory wraps [kv.ErrNoLeader], so clients try another member.
var errLacksMemory = &kv.Error{
	Code: kv.Unavailable, Err: kv.ErrNoLeader,
	Message: "this member has reached its memory limit, so it cannot follow the leader; nothing was done, use another member",
}

// checkBlocked fails on a follower that cannot append to its Raft log because its disk is full, and on a member that is
// paused for lack of memory. Writes and linearizable reads would wait there until they time out. The error wraps
// [kv.ErrNoLeader], so clients try another member.
func (n *Node) checkBlocked() error {
	if n.replica.Paused() {
		return errLacksMemory
	}
	if n.wal.DiskFull() && n.Status().Blocked {
		return &kv.Error{
			Code: kv.Unavailable, Err: kv.ErrNoLeader,
			Message: "the disk of this member is full, so it cannot follow the leader; nothing was done, use another member",
		}
	}
	return nil
}

// checkDirectory returns an error if this member has lost its data directory. Without this check, a write would hang instead of failing.
func (n *Node) checkDirectory() error {
	if n.replica.Fault() == replica.FaultNoDirectory {
		return &kv.Error{Code: kv.Unavailable, Err: kv.ErrNoLeader, Message: "this member has lost its data directory; nothing was done"}
	}
	return nil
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
