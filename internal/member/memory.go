package member

import (
	"context"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/member/memlimit"
	"github.com/concord-kv/concord/internal/sys/wakeup"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// watchMemory regularly measures the memory use. It also tells the other members to reject puts
// while a voter that the quorum needs is out of memory.
func (n *Node) watchMemory(ctx context.Context) error {
	var last memoryReport
	for {
		full, changed := n.memory.Measure(time.Now())
		n.memory.SetReclaimable(n.reclaimableBytes())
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
		// Repeat the "memory full" report. A peer may have ignored the last one, because it still
		// believed that a majority had free memory.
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

// reclaimableBytes returns how much memory becomes free after a compaction for lack of memory, once
// the open views have closed.
func (n *Node) reclaimableBytes() int64 {
	return max(0, n.machine.Status().HistoryBytes-n.memory.MinHistory()) + n.machine.StateStats().Pinned
}

// neededFullVoter returns a voter that is out of memory but needed for a majority, or the zero
// value.
func (n *Node) neededFullVoter(full bool) memoryReport {
	s := n.replica.Status()
	isFullAndNeeded := full && !s.Paused && !s.OthersHaveRoom
	switch {
	case isFullAndNeeded && n.Status().Role != kv.LearnerRole: // older programs would also reject puts for a full learner
		return memoryReport{Member: n.id, Full: true, Limit: n.cfg.MemoryLimit, CanPause: true}
	case s.NeededPaused != 0:
		// As the leader, report that the quorum needs a voter that is out of memory. That voter
		// cannot tell this itself: it has stopped applying entries, so its member list may be
		// outdated.
		return memoryReport{Member: kv.MemberID(s.NeededPaused), Full: true}
	}
	return memoryReport{}
}

// memoryChanged logs, and reports to observers, that the memory limit is reached or no longer
// reached.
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

// reportMemory tells the other members whether a voter is out of memory.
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
				// A lost message needs no retry. A "memory full" report is repeated regularly, and
				// expires after a few seconds.
				_ = n.callPeer(ctx, addr, memoryRequest{Memory: r}, new(emptyResponse))
			})
		}
	}
	group.Wait()
}

// setPeerMemory records whether another member has reached its memory limit, which makes this
// member reject writes. The report comes from that member or from the leader. Two kinds of members
// do not cause rejections. One is a learner, because it must not stop the writes of the cluster.
// The other is a voter that can pause itself for lack of memory, if a majority of the voters has
// free memory. Such a voter has just started, and will pause when it learns of that majority.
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
