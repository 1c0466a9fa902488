package member

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/member/watch"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

func (n *Node) Watch(ctx context.Context, r kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	if !r.RequireLeader {
		return n.watches.Events(ctx, r)
	}
	return func(yield func(kv.WatchBatch, error) bool) {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		go n.cancelWithoutLeader(ctx, cancel)
		for batch, err := range n.watches.Events(ctx, r) {
			if !yield(batch, err) {
				return
			}
		}
		if errors.Is(context.Cause(ctx), kv.ErrNoLeader) {
			yield(kv.WatchBatch{}, kv.ErrNoLeader)
		}
	}
}

// cancelWithoutLeader calls cancel if this member cannot receive changes for several election
// timeouts. The cause can be a missing leader, or that the member is blocked; see
// [kv.Status.Blocked]. The function returns when ctx ends.
func (n *Node) cancelWithoutLeader(ctx context.Context, cancel context.CancelCauseFunc) {
	const blockedTimeouts = 3
	blocked := 0 // consecutive checks at which the member was blocked
	for ctx.Err() == nil {
		blocked++
		if !n.Status().Blocked {
			blocked = 0
		}
		if n.replica.Status().Leaderless || blocked > blockedTimeouts {
			cancel(kv.ErrNoLeader)
		}
		select {
		case <-ctx.Done():
		case <-time.After(n.cfg.ElectionTimeout):
		}
	}
}

// Feed implements [kv.CallbackWatcher]. The handler may still be running after the watch was
// closed.
func (n *Node) Feed(ctx context.Context, r kv.WatchRequest, h kv.WatchHandler) kv.CallbackWatch {
	return n.watches.New(ctx, r, h)
}

// watchHost gives the watches access to a member, without adding methods to Node.
type watchHost struct{ node *Node }

var _ watch.Member = watchHost{}

// Stopped returns a channel that is closed when the member no longer serves requests.
func (h watchHost) Stopped() <-chan struct{} { return h.node.path.Stopped() }

// StopReason returns why the member does not serve requests.
func (h watchHost) StopReason() error { return h.node.path.StopReason() }

func (h watchHost) AdmitWatch(ctx context.Context, r *kv.WatchRequest) (*kv.Caller, error) {
	n := h.node
	c := n.events.Begin(ctx, new(events.Call), observe.OpWatch)
	caller, err := n.admitWatch(ctx, r)
	n.events.NoteDenial(ctx, "watch", r.Key, r.End, err)
	if c != nil {
		c.Bytes = int64(len(r.Key) + len(r.End))
		n.events.End(ctx, c, err)
	}
	return caller, err
}

func (n *Node) admitWatch(ctx context.Context, r *kv.WatchRequest) (*kv.Caller, error) {
	if err := n.cfg.Limits.CheckWatch(r); err != nil {
		return nil, err
	}
	if err := n.path.CheckServing(); err != nil {
		return nil, err
	}
	if r.Start == 0 || n.path.Barrier(ctx, kv.Eventual) != nil {
		// The watch must start after all acknowledged changes. Wait until this member has applied
		// them.
		if err := n.path.Barrier(ctx, kv.Strong); err != nil {
			return nil, err
		}
	}
	if err := n.path.CheckUndisputed(); err != nil {
		return nil, err
	}
	caller := n.Caller(ctx)
	view := n.machine.ViewAs(caller)
	defer view.Close()
	return caller, view.AuthorizeRange(r.Key, r.End)
}
