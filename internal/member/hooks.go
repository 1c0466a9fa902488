package member

import (
	"context"
	"time"

	"github.com/concord-kv/concord/internal/cluster/discovery"
	"github.com/concord-kv/concord/internal/member/testhooks"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

func (n *Node) heapBytes() int64 {
	if n.cfg.Hooks.Heap != nil {
		return n.cfg.Hooks.Heap()
	}
	temporary := func() int64 { return n.ServerStats().ReservedBytes + n.machine.UploadBytes() }
	// Clamp the result to 0. The heap size dates from the last garbage collection. It may not yet
	// include the request buffers that are subtracted here.
	return max(0, n.heap.Needed(time.Now(), temporary))
}

// hooks implements the functions of a member that only tests use.
type hooks struct{ *Node }

var _ testhooks.MemberHooks = hooks{}

func (h hooks) Kill() error {
	h.closing.killed.Store(true)
	return h.Close()
}

func (h hooks) ClusterTime() (ms int64, leads bool) {
	l := h.replica.Leadership()
	return l.Time, l.Term != 0
}

func (h hooks) Settled(ctx context.Context) bool {
	p, err := h.replica.Peers(ctx)
	return err == nil && p.Term != 0 && !p.ChangePending
}

func (h hooks) CutLog(ctx context.Context) error {
	if _, err := h.replica.Snapshot(ctx); err != nil {
		return err
	}
	return h.replica.FreeDiskSpace(ctx)
}

// advancePoll is how often AdvanceTo checks whether the overdue leases and keys have been deleted.
const advancePoll = time.Millisecond

// AdvanceTo moves the cluster's clock forward; see [testhooks.MemberHooks]. It writes the new time
// to the Raft log, so that a later leader continues from there.
func (h hooks) AdvanceTo(ctx context.Context, ms int64) error {
	for {
		lead := h.replica.Leadership()
		if lead.Term == 0 {
			return kv.ErrNotLeader
		}
		if lead.Time < ms {
			h.replica.AdvanceTime(ms)
		}
		if h.Status().Time < kv.Time(ms) { // an entry without effect brings the time into the log
			empty := machine.EncodeSettings(nil, machine.SettingsChange{})
			if _, err := leader(h).ProposeAsLeader(ctx, kv.Term(lead.Term), empty); err != nil {
				return err
			}
		}
		if h.Status().Time >= kv.Time(ms) && h.machine.NextDeadline() > kv.Time(ms) {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-h.done:
			return kv.ErrClosed
		case <-time.After(advancePoll):
		}
	}
}

// AdaptDiscovery lets a test change the configuration of the discovery, for example to keep it off
// the real network. Call it after [Config.SetClusterName].
func (c *Config) AdaptDiscovery(adapt func(*discovery.Config)) {
	create := c.newDiscovery
	c.newDiscovery = func(cfg discovery.Config) (*discovery.Discovery, error) {
		adapt(&cfg)
		return create(cfg)
	}
}
