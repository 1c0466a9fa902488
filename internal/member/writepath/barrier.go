package writepath

import (
	"cmp"
	"context"

	"github.com/concord-kv/concord/kv"
)

// Barrier waits until the state of this member is recent enough for a read with the given
// consistency level.
func (p *Path) Barrier(ctx context.Context, level kv.ReadLevel) error {
	if err := p.CheckServing(); err != nil {
		return err
	}
	switch {
	case level == kv.Eventual && !p.HasLevel():
		return cmp.Or(p.CheckHasData(), p.CheckBlocked(), error(ErrLowLevel))
	case level == kv.Eventual:
		return p.CheckHasData()
	case level == kv.Leader && p.replica.LeaderRead():
		return p.AwaitLevel(ctx)
	}
	if err := p.CheckBlocked(); err != nil {
		return err
	}
	err := mapReadError(p.replica.ReadIndex(ctx))
	if err == nil && !p.caughtUp.Load() {
		p.caughtUp.Store(true)
	}
	if err == nil {
		err = p.AwaitLevel(ctx)
	}
	// Check again that this member may serve requests. During the wait, its data may have been
	// found to differ from that of the majority.
	return cmp.Or(err, p.CheckServing())
}

// DataBarrier waits like [Path.Barrier], and then fails if the voters have different data and it is
// unknown whose is correct. Requests that return keys, leases, history or a backup call it.
func (p *Path) DataBarrier(ctx context.Context, level kv.ReadLevel) error {
	if err := p.Barrier(ctx, level); err != nil {
		return err
	}
	return p.CheckUndisputed()
}

// ErrReplaying means that the member is still applying its log after a restart. It matches
// [kv.ErrNoLeader] for two reasons: clients then try another member, and the liveness probe /livez
// does not trigger a restart.
var ErrReplaying = &kv.Error{Code: kv.Unavailable, Err: kv.ErrNoLeader, Message: "this member has not yet applied its log after a restart"}

// CheckHasData returns an error until the member has the data of its cluster. An incomplete state
// would report existing keys as missing.
func (p *Path) CheckHasData() error {
	if p.IsReplaying() {
		return ErrReplaying
	}
	if p.host.Machine.Cluster() != 0 {
		return nil
	}
	if p.replica.Paused() {
		return kv.WithNextStep(kv.Errorf(kv.Unavailable, "this member has no data yet: the data exceeds its memory limit"),
			"use another member; give this one more memory, and raise its --memory-limit")
	}
	received, size, _ := p.replica.Receiving()
	progress := &kv.CopyProgress{Received: received, Size: size}
	return kv.WithNextStep(kv.Errorf(kv.Unavailable, "this member has no data yet: it is %v", progress),
		"use another member, or wait until the copy is complete")
}

// IsReplaying reports whether the member still applies the log from before its start. Its member
// list may then not show yet that it is the only voter.
func (p *Path) IsReplaying() bool { return p.replica.Applied() < p.replayTo }

// AwaitReplay waits until [Path.IsReplaying] is false.
func (p *Path) AwaitReplay(ctx context.Context) error { return p.replica.WaitApplied(ctx, p.replayTo) }

// CaughtUp reports whether a linearizable read has succeeded since the start. Until then, the
// member may be applying old log entries.
func (p *Path) CaughtUp() bool { return p.caughtUp.Load() }
