package member

import (
	"context"
	"errors"
	"time"

	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// leaseBytes is the approximate memory use of a lease.
const leaseBytes = 256

func (n *Node) Grant(ctx context.Context, g kv.Grant) (kv.LeaseResult, error) {
	// At the memory limit, still try to grant a lease whose ID the client has chosen. Such a client
	// is probably a job queue worker, which frees memory by finishing jobs.
	return n.grant(ctx, g, func(size int64) bool { return g.ID != 0 && n.memory.Borrow(size) })
}

// grant grants a lease. If the member is at its memory limit, acceptsWhenFull decides whether to
// grant it anyway. That callback receives the lease's memory use in bytes.
func (n *Node) grant(ctx context.Context, g kv.Grant, acceptsWhenFull func(size int64) bool) (kv.LeaseResult, error) {
	if err := n.cfg.Limits.CheckGrant(&g); err != nil {
		return kv.LeaseResult{}, err
	}
	if err := n.path.CheckConflict(); err != nil {
		return kv.LeaseResult{}, err
	}
	random := g.ID == 0
	err := n.admit(leaseBytes, func() error {
		err := n.memory.Admit(ctx, leaseBytes)
		if errors.Is(err, kv.ErrNoMemory) && acceptsWhenFull(leaseBytes) {
			return nil
		}
		return err
	})
	if err != nil {
		return kv.LeaseResult{}, err
	}
	for {
		if random {
			g.ID = kv.LeaseID(max(1, membership.RandomID()>>1))
		}
		res, err := n.leaseCall(ctx, observe.OpLeaseGrant, writepath.Options{Except: writepath.ConflictChecked}, func(dst []byte) []byte {
			return machine.EncodeGrant(dst, g.ID, g.TTL)
		})
		if random && errors.Is(err, kv.ErrLeaseExists) {
			continue
		}
		return res, err
	}
}

// To save CPU time, a lease renewal can wait up to renewalDelay, so that it shares a log entry with
// other commands. It waits only if the caller allows this, and the lease's remaining TTL is at
// least minLeftForDelay.
const (
	renewalDelay    = 100 * time.Millisecond
	minLeftForDelay = 5 * time.Second
)

func (n *Node) KeepAlive(ctx context.Context, id kv.LeaseID) (kv.LeaseResult, error) {
	o := writepath.Options{Except: writepath.DuringConflict}
	if kv.DelayAllowed(ctx) && n.machine.LeaseLeft(id) >= minLeftForDelay {
		o.Delay = renewalDelay
	}
	return n.leaseCall(ctx, observe.OpLeaseKeepAlive, o, func(dst []byte) []byte { return machine.EncodeKeepAlive(dst, id) })
}

// keepAliveMany implements [kv.Capabilities.KeepAliveMany]. Each renewed lease is reported to
// observers as a separate API call.
func (n *Node) keepAliveMany(ctx context.Context, ids []kv.LeaseID) ([]kv.LeaseResult, error) {
	if len(ids) == 1 {
		// Add the dummy lease ID 0, which renews nothing. The state machine returns a list of
		// results only if the command has at least two IDs.
		results, err := n.keepAliveMany(ctx, []kv.LeaseID{ids[0], 0})
		return results[:min(len(results), 1)], err
	}
	c := n.events.Begin(ctx, new(events.Call), observe.OpLeaseKeepAlive)
	result, err := n.path.Propose(ctx, writepath.Options{Call: c, Except: writepath.DuringConflict}, func(dst []byte) []byte {
		return machine.EncodeKeepAlive(dst, ids...)
	})
	results, ok := result.([]kv.LeaseResult)
	if !ok && err == nil {
		err = writepath.UnexpectedResult(result)
	}
	if c != nil && err != nil {
		n.events.End(ctx, c, err)
	}
	renewed := 0
	for i := range results {
		if results[i].TTL > 0 {
			renewed++
		}
	}
	if c != nil && renewed > 0 {
		c.Revision = int64(results[0].Revision)
		n.events.EndMany(ctx, c, renewed, nil)
	}
	return results, err
}

func (n *Node) leaseCall(
	ctx context.Context, op observe.Op, o writepath.Options, encode func([]byte) []byte,
) (res kv.LeaseResult, err error) {
	c := n.events.Begin(ctx, new(events.Call), op)
	o.Call = c
	result, err := n.path.Propose(ctx, o, encode)
	if r, ok := result.(*kv.LeaseResult); ok {
		res = *r
	} else if err == nil {
		err = writepath.UnexpectedResult(result)
	}
	if c != nil {
		c.Revision = int64(res.Revision)
		c.HasTTL = op == observe.OpLeaseGrant
		n.events.End(ctx, c, err)
	}
	return res, err
}

func (n *Node) Revoke(ctx context.Context, id kv.LeaseID) (kv.Header, error) {
	return n.path.WriteObserved(ctx, observe.OpLeaseRevoke, func(dst []byte) []byte { return machine.EncodeRevoke(dst, id) })
}

func (n *Node) TimeToLive(ctx context.Context, id kv.LeaseID, keys bool) (res kv.LeaseResult, err error) {
	c := n.events.Begin(ctx, new(events.Call), observe.OpLeaseTTL)
	view, err := n.linearizableView(ctx)
	if err == nil {
		res, err = view.TimeToLive(id, keys)
		view.Close()
	}
	if c != nil {
		c.SetLinearizable(len(res.Keys), res.Revision)
		n.events.End(ctx, c, err)
	}
	return res, err
}

func (n *Node) Leases(ctx context.Context) (res kv.LeasesResult, err error) {
	c := n.events.Begin(ctx, new(events.Call), observe.OpLeases)
	view, err := n.linearizableView(ctx)
	if err == nil {
		res, err = view.Leases()
		view.Close()
	}
	if c != nil {
		c.SetLinearizable(len(res.IDs), res.Revision)
		n.events.End(ctx, c, err)
	}
	return res, err
}
