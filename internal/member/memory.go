package member

import (
	"context"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/member/memlimit"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/sys/wakeup"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// watchMemory regularly measures the memory use. It also tells the other members to reject puts
// while this member is out of memory, and the quorum needs it.
func (n *Node) watchMemory(ctx context.Context) error {
	var reporters sync.WaitGroup
	defer reporters.Wait()
	var reporting sync.Map // the IDs of the members for which reportMemory runs
	for ctx.Err() == nil {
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
		if n.transport != nil && n.isFullAndNeeded() {
			for _, m := range n.machine.Members() {
				if m.ID == n.id {
					continue
				}
				_, runs := reporting.LoadOrStore(m.ID, true)
				if !runs {
					reporters.Go(func() {
						defer reporting.Delete(m.ID)
						n.reportMemory(ctx, m)
					})
				}
			}
		}
		if n.memory.HasRoom() {
			n.pauseMeasuring(ctx, n.memory.Interval())
		} else { // a rejected write or freed memory changes the result without an entry
			wakeup.Sleep(ctx, n.memory.Interval())
		}
	}
	return nil
}

// pauseMeasuring waits for the interval between two measurements of the memory. The stored data
// grows only when the member applies an entry, so until then the pause lasts up to a second.
func (n *Node) pauseMeasuring(ctx context.Context, interval time.Duration) {
	next := n.replica.Applied() + 1
	due := wakeup.Next(interval)
	idle, cancel := context.WithDeadline(ctx, wakeup.Next(time.Second))
	defer cancel()
	_ = n.replica.WaitApplied(idle, next) // after an error, only the interval applies
	select {
	case <-time.After(time.Until(due)):
	case <-ctx.Done():
	}
}

// reclaimableBytes returns how much memory becomes free after a compaction for lack of memory, once
// the open views have closed.
func (n *Node) reclaimableBytes() int64 {
	return max(0, n.machine.Status().HistoryBytes-n.memory.MinHistory()) + n.machine.StateStats().Pinned
}

// isFullAndNeeded reports whether this member is a voter that is out of memory, but does not pause
// because the others lack room too.
func (n *Node) isFullAndNeeded() bool {
	_, _, full := n.memory.Usage()
	if !full {
		return false
	}
	s := n.replica.Status()
	isVoter := n.Status().Role != kv.LearnerRole
	return isVoter && !s.Paused && !s.OthersHaveRoom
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

// reportMemory tells another member repeatedly that this one is full and needed, and once that this
// has ended. It returns early if a call fails; the last report then expires.
func (n *Node) reportMemory(ctx context.Context, to kv.Member) {
	addr := n.peerAddr(to)
	if addr == "" {
		return
	}
	for {
		report := memoryReport{Member: n.id, Full: n.isFullAndNeeded(), Limit: n.cfg.MemoryLimit, CanPause: true}
		call, cancel := context.WithTimeout(ctx, n.callLimit(to.ID))
		err := n.callPeer(call, addr, memoryRequest{Memory: report}, new(emptyResponse))
		cancel()
		if err != nil || !report.Full {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-wakeup.After(memlimit.FullInterval):
		}
	}
}

// setPeerMemory records whether another member has reached its memory limit, which makes this
// member reject writes. Two kinds of members do not cause rejections. One is a learner, because it
// must not stop the writes of the cluster. The other is a voter, if a majority of the voters has
// free memory. Such a voter has just started, and will pause when it learns of that majority.
func (n *Node) setPeerMemory(_ context.Context, r memoryRequest) (emptyResponse, error) {
	willPause := n.replica.HasRoomWithout(uint64(r.Memory.Member))
	for _, m := range n.machine.Members() {
		if m.ID != r.Memory.Member || m.ID == n.id {
			continue
		}
		stopsWrites := r.Memory.Full && !m.Learner && !willPause
		validFor := 3 * peercall.Unit(n.cfg.ElectionTimeout)
		changed := n.memory.SetPeerFull(m.ID, stopsWrites, r.Memory.Limit, time.Now(), validFor)
		if changed {
			n.log.Warn("the memory limit alarm of another member was raised or cleared", "member", m.ID, "name", m.Name, "full", r.Memory.Full)
		}
		return emptyResponse{}, nil
	}
	return emptyResponse{}, kv.ErrMemberNotFound
}
