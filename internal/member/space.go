package member

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/internal/member/memlimit"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/sys/wakeup"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// keyOverhead is an upper bound for the memory of a version of a key, without its name and its value.
const keyOverhead = 512

// checkSpace rejects a transaction with a put if the disk is full or the memory limit is reached.
// Deletes, compaction and lease expiry still work, because the log reserves disk space for them. If
// the transaction uploads large values, the method beginUpload checks the memory limit instead.
func (n *Node) checkSpace(ctx context.Context, t *kv.Txn, size int64) error {
	if !hasPut(t) {
		return nil
	}
	if n.wal.DiskFull() && !n.replica.Paused() {
		return kv.Errorf(kv.ResourceExhausted, "the disk of this member's data directory is full, so nothing was written; "+
			"free some disk space: %w", kv.ErrNoSpace)
	}
	return n.admit(size, func() error {
		if size > machine.DirectBytes && len(machine.UploadedValues(t, minStagedValue)) > 0 {
			return nil
		}
		err := n.memory.Admit(ctx, size)
		if errors.Is(err, kv.ErrNoMemory) && n.borrowFor(t, size) {
			return nil
		}
		return err
	})
}

// borrowFor reports whether a full member accepts t from its reserve. Workers need the reserve to empty a queue. Health checks
// and maintenance need it to mark an instance as down, because a dead instance would otherwise remain in service.
func (n *Node) borrowFor(t *kv.Txn, size int64) bool {
	needed, isJob := n.jobMemory(t, size)
	if isJob && n.memory.Borrow(needed) {
		return true
	}
	puts := servicekey.ProtectivePuts(t)
	return puts > 0 && n.memory.Borrow(size+int64(puts)*keyOverhead)
}

// admit returns an error if the memory has no room for a write that adds size bytes. The function reserve asks the memory
// monitor. Clients do not retry after its error [kv.ErrNoMemory], so admit replaces that error if another member could accept
// the write.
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

// checkDirectory rejects a write that would wait for a lost data directory.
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

// diskPoll is the interval at which the member checks whether a full disk has space again.
const diskPoll = time.Second / 4

// watchDiskSpace logs when the disk becomes full and when it has space again.
func (n *Node) watchDiskSpace(ctx context.Context) error {
	full := false
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-wakeup.After(diskPoll):
		}
		was := full
		full = n.wal.DiskFull()
		if !full {
			if was {
				n.events.Disk(observe.DiskRecovered)
				n.log.Info("the disk has space again; writes are accepted")
			}
			continue
		}
		if !was {
			n.events.Disk(observe.DiskFull)
			n.log.Error("the disk of the data directory is full; writes that increase the data are rejected until it has space",
				"dir", n.cfg.Dir, "error", n.wal.AllocationError())
		}
		n.wal.RetryAllocation()
	}
}

// maxDiskUse returns the disk use in bytes above which the member removes old files. The result is
// 3 times the size of the data in memory, plus 192 MiB. The documented limit is 64 MiB higher,
// because writes continue during the removal.
//
// If the disk has only one snapshot, the factor is 2 instead of 3. The member must then write
// another snapshot before it can remove files. That snapshot is at most as large as the data in
// memory.
func (n *Node) maxDiskUse() int64 {
	data := n.machine.MemoryBytes()
	times := int64(3)
	if len(n.snapshots.List()) < 2 {
		times--
	}
	return times*data + 192<<20
}

func (n *Node) diskUse() int64 {
	used := n.wal.DiskSize()
	for _, m := range n.snapshots.List() {
		used += m.Size
	}
	return used
}

// limitDiskUse removes old files if the disk is nearly full, or if they use too much space: first the
// heartbeats in the journal, then old snapshots and log entries, and then the rest of the journal.
// A removal of snapshots is expensive, because it may have to write a new snapshot first. If it
// frees no space, limitDiskUse therefore waits ten times as long as the removal took before
// it tries again, unless half of the data has been deleted.
func (n *Node) limitDiskUse(ctx context.Context) error {
	var notBefore time.Time
	var dataAtFailure int64
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-wakeup.After(diskPoll):
		}
		used := n.diskUse()
		data := n.machine.MemoryBytes()
		mayTry := !time.Now().Before(notBefore) || data < dataAtFailure/2
		_, journalTooLarge := n.journal.Limit()
		needsSpace := journalTooLarge || n.wal.DiskFull() || used > n.maxDiskUse()
		if needsSpace && mayTry {
			began := time.Now()
			err := n.replica.FreeDiskSpace(ctx)
			if err != nil {
				n.log.Debug("cannot remove old snapshots and log entries", "error", err)
			}
			if err != nil || n.diskUse() >= used {
				notBefore = time.Now().Add(max(time.Second, 10*time.Since(began)))
				dataAtFailure = data
			} else if n.wal.DiskFull() {
				continue // the log needs a moment to notice the free space
			}
		}
		if journalTooLarge && ctx.Err() == nil {
			n.journal.FreeDisk()
		}
	}
}

// watchMemory regularly measures the memory use. While the cluster needs a voter that is full, watchMemory
// repeatedly tells the other members to reject puts.
func (n *Node) watchMemory(ctx context.Context) error {
	var last memoryReport
	for {
		full, changed := n.memory.Measure(time.Now())
		n.replica.SetMemory(n.memory.ForReplica())
		if changed {
			n.memoryChanged(full)
		}
		if full {
			n.journal.FreeMemory()
		}
		if history := n.machine.Status().HistoryBytes; n.memory.MaxHistory(history, history) < history {
			select {
			case n.memoryScarce <- struct{}{}:
			default:
			}
		}
		next := n.neededFullVoter(full)
		if last.Full && next.Member != last.Member {
			n.reportMemory(ctx, memoryReport{Member: last.Member})
		}
		// Repeat the report after each measurement. A receiver ignores it while it wrongly assumes that the others have room.
		if next.Full {
			n.reportMemory(ctx, next)
		}
		last = next
		select {
		case <-ctx.Done():
			return nil
		case <-wakeup.After(n.memory.Interval()):
		}
	}
}

// neededFullVoter returns the report about a full voter without which no majority has free memory. It returns the zero value
// if there is no such voter. The leader reports for a paused voter, because that voter's own list of voters may be outdated.
func (n *Node) neededFullVoter(full bool) memoryReport {
	s := n.replica.Status()
	isFullAndNeeded := full && !s.Paused && !s.OthersHaveRoom
	switch {
	case isFullAndNeeded && n.Status().Role != kv.LearnerRole: // older programs would also reject puts for a full learner
		return memoryReport{Member: n.id, Full: true, Limit: n.cfg.MemoryLimit, CanPause: true}
	case s.NeededPaused != 0:
		return memoryReport{Member: kv.MemberID(s.NeededPaused), Full: true}
	}
	return memoryReport{}
}

// memoryChanged logs, and reports to observers, that the memory limit is reached or no longer reached.
func (n *Node) memoryChanged(full bool) {
	limit, used, _ := n.memory.Usage()
	ev := observe.Limit{Kind: observe.LimitCleared, Limit: "memory", Value: used, Max: n.memory.Usable()}
	if full {
		ev.Kind = observe.LimitHit
	}
	n.events.Limit(ev)
	if full {
		n.log.Error("memory limit reached; this member accepts no more data until memory is free", "limit", limit, "used", used)
	} else {
		n.log.Info("memory use is below the limit again; writes are accepted", "limit", limit, "used", used)
	}
}

// reportMemory tells all members whether a voter that they need has reached its memory limit. It does
// not retry a failed call, because the report is repeated while the limit is reached. A report
// expires on the receiving member after a few seconds.
func (n *Node) reportMemory(ctx context.Context, r memoryReport) {
	if n.transport == nil {
		return
	}
	if r.Member != n.id {
		_, _ = n.setPeerMemory(ctx, memoryRequest{Memory: r}) // fails only if the member was removed
	}
	ctx, cancel := context.WithTimeout(ctx, memlimit.CollectInterval)
	defer cancel()
	var group sync.WaitGroup
	for _, m := range n.machine.Members() {
		addr := n.peerAddr(m)
		isReceiver := m.ID != n.id && m.ID != r.Member
		if isReceiver && addr != "" {
			group.Go(func() {
				_ = n.callPeer(ctx, addr, memoryRequest{Memory: r}, new(emptyResponse))
			})
		}
	}
	group.Wait()
}

// setPeerMemory records whether the memory of another member is full, as it or the leader reports. A learner does not count,
// because it must not stop the writes of the cluster. Nor does a voter that is about to pause: after its start, it does not
// know yet that the others have room.
func (n *Node) setPeerMemory(_ context.Context, r memoryRequest) (emptyResponse, error) {
	willPause := r.Memory.CanPause && n.replica.HasRoomWithout(uint64(r.Memory.Member))
	for _, m := range n.machine.Members() {
		if m.ID != r.Memory.Member || m.ID == n.id {
			continue
		}
		stopsWrites := r.Memory.Full && !m.Learner && !willPause
		changed := n.memory.SetPeerFull(m.ID, stopsWrites, r.Memory.Limit, time.Now())
		if changed {
			n.log.Warn("the memory limit alarm of another member was raised or cleared", "member", m.ID, "name", m.Name, "full", r.Memory.Full)
		}
		return emptyResponse{}, nil
	}
	return emptyResponse{}, kv.ErrMemberNotFound
}
