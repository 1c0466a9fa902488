package replica

import (
	"context"
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/replica/core"
)

// ProposeConfChange changes the Raft configuration of the cluster. When this member has applied the
// change, it returns the result of Machine.ApplyMembers. The change may not be complete yet; see
// [Replica.WaitComplete].
func (r *Replica) ProposeConfChange(ctx context.Context, change ConfChange) (any, error) {
	w, id, err := r.proposals.addChange()
	if err != nil {
		return nil, err
	}
	r.inbox.put(core.Input{Kind: core.InputConfChange, ID: id, Change: &change})
	return w.wait(ctx)
}

// WaitComplete returns when all configuration changes up to index are complete; see
// [State.Complete]. Its errors wrap ErrOutcomeUnknown.
func (r *Replica) WaitComplete(ctx context.Context, index uint64) error {
	for r.state.Load().Complete < index {
		select {
		case <-time.After(r.cfg.Options.TickInterval):
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", ErrTimeout, context.Cause(ctx))
		case <-r.stopped():
			return ErrStopped
		}
	}
	return nil
}

// StoreCommitIndex writes the commit index to the log, so that the next start continues with the
// same configuration and data. Call it only after Run has returned nil.
func (r *Replica) StoreCommitIndex() error {
	b, necessary := r.core.FinalWrite()
	if !necessary || r.Fault() == FaultNoDirectory {
		return nil
	}
	return r.cfg.Log.Append(b)
}

// TransferLeader transfers leadership to a voter. The argument to is the ID of this voter; 0
// selects the voter with the best [Standing]. TransferLeader returns when this member knows the new
// leader. It returns ErrTransferFailed if another voter becomes leader, or if there is no new
// leader after two election timeouts.
func (r *Replica) TransferLeader(ctx context.Context, to uint64) error {
	from := r.state.Load()
	if from.Leader == 0 {
		return ErrNoLeader
	}
	if from.Leader == to {
		return nil
	}
	r.inbox.put(core.Input{Kind: core.InputTransferLeader, Peer: to})
	timer := time.NewTimer(2 * r.cfg.Options.ElectionTimeout)
	defer timer.Stop()
	for {
		changed := *r.changed.Load()
		if s := r.state.Load(); s.Term > from.Term && s.Leader != 0 {
			if to != 0 && s.Leader != to {
				return ErrTransferFailed
			}
			return nil
		}
		select {
		case <-changed:
		case <-timer.C:
			return ErrTransferFailed
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", ErrTimeout, context.Cause(ctx))
		case <-r.stopped():
			return ErrStopped
		}
	}
}

// Status describes this member, the configuration and the log.
type Status struct {
	State
	Voters, Learners []uint64
	// FirstIndex and LastIndex are the indexes of the first and last entry on disk.
	FirstIndex, LastIndex uint64
}

// Status returns the current status. It does not block.
func (r *Replica) Status() Status {
	s := Status{State: *r.state.Load(), FirstIndex: r.cfg.Log.FirstIndex(), LastIndex: r.cfg.Log.LastIndex()}
	s.Applied = r.progress.applied.Load()
	s.Voters = s.ConfState().GetVoters()
	s.Learners = s.ConfState().GetLearners()
	return s
}

// FailedAsLeader returns [State.FailedAsLeader].
func (r *Replica) FailedAsLeader() bool {
	return r.state.Load().FailedAsLeader(r.cfg.Now())
}

// Applied returns the index of the last applied entry. It is faster than Status.
func (r *Replica) Applied() uint64 { return r.progress.applied.Load() }

// Term returns the current term. It is faster than Status.
func (r *Replica) Term() uint64 { return r.state.Load().Term }

// AdvanceTime lets tests make deadlines expire. On a leader, it moves the cluster time forward to
// ms milliseconds. It is asynchronous, so the next entry may still get an earlier time.
func (r *Replica) AdvanceTime(ms int64) {
	r.inbox.put(core.Input{Kind: core.InputAdvanceTime, Time: ms})
}

// Changed returns a channel that is closed at the next change of the term, leader, role,
// configuration or [State.LostIndex].
func (r *Replica) Changed() <-chan struct{} { return *r.changed.Load() }

// Leadership describes this member's current term as leader. It is the zero value if the member is
// not the leader. It is also zero until the leader has applied an entry of its term, and while its
// disk is stalled.
type Leadership struct {
	Term uint64
	// HeldFor is the time since this leader applied the first entry of its term.
	HeldFor time.Duration
	// Time is the current cluster time in milliseconds.
	Time int64
}

// Leadership returns the term in which this member leads, and for how long it has led. The result
// is zero if the member is not a working leader. The call does not block.
func (r *Replica) Leadership() Leadership {
	s := r.state.Load()
	if s.LeaderSince == 0 || s.DiskStalled {
		return Leadership{}
	}
	now := r.cfg.Now()
	return Leadership{Term: s.Term, HeldFor: time.Duration(now - s.LeaderSince), Time: s.ClusterTime(now)}
}

// Peers returns the state of the other members, as known to this leader. It returns the
// zero value if this member is not the leader.
func (r *Replica) Peers(ctx context.Context) (Peers, error) {
	response := make(chan Peers, 1) // with a buffer, so that the core's goroutine does not block
	select {
	case r.peersRequests <- response:
	case <-ctx.Done():
		return Peers{}, ctx.Err()
	case <-r.stopped():
		return Peers{}, ErrStopped
	}
	select {
	case p := <-response:
		return p, nil
	case <-r.stopped():
		return Peers{}, ErrStopped
	}
}
