package core

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/confchange"
	"go.etcd.io/raft/v3/quorum"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/concord-kv/concord/internal/replica/detector"
)

// configuration contains this member's current Raft configuration. It also tracks the membership
// changes that are in progress.
type configuration struct {
	state   *raftpb.ConfState
	voters  quorum.JointConfig
	members []uint64 // voters and learners, sorted
	index   uint64   // of the change or the snapshot that contains this configuration
	// complete is a log index up to which all membership changes are known to be finished and
	// durable; see [State.Complete]. It can be higher than the applied index.
	complete uint64
	// local contains the configuration changes that were requested on this member and
	// are not applied yet.
	local []localChange

	// The following fields are only used by the leader.

	proposal *changeProposal // accepted, but not in the log yet
	// lastChange is the index of the last configuration change in the log. When a
	// member becomes leader, it sets lastChange to its last index, as raft does.
	lastChange   uint64
	takesOwnVote bool // the change at lastChange removes or demotes this member
	transferring bool // a leadership transfer is in progress
}

func (f *configuration) set(cs *raftpb.ConfState) {
	if cs == nil {
		cs = &raftpb.ConfState{}
	}
	f.state = cs
	all := slices.Concat(cs.GetVoters(), cs.GetLearners(), cs.GetVotersOutgoing())
	slices.Sort(all)
	f.members = slices.Compact(all)
	majority := func(ids []uint64) quorum.MajorityConfig {
		m := make(quorum.MajorityConfig, len(ids))
		for _, id := range ids {
			m[id] = struct{}{}
		}
		return m
	}
	f.voters = quorum.JointConfig{majority(cs.GetVoters()), majority(cs.GetVotersOutgoing())}
}

func (c *Core) setConfiguration(cs *raftpb.ConfState, index uint64) {
	c.conf.set(cs)
	c.conf.index = index
}

func (f *configuration) roster() detector.Roster {
	return detector.Roster{Members: f.members, Voters: f.state.GetVoters(), OutgoingVoters: f.state.GetVotersOutgoing()}
}

func (f *configuration) isJoint() bool { return len(f.voters[1]) > 0 }

func (f *configuration) isVoter(id uint64) bool {
	_, in := f.voters[0][id]
	_, out := f.voters[1][id]
	return in || out
}

func (f *configuration) isOnlyVoter(id uint64) bool {
	_, in := f.voters[0][id]
	return in && len(f.voters[0]) == 1 && !f.isJoint()
}

// otherVoter returns any voter except id, or raft.None.
func (f *configuration) otherVoter(id uint64) uint64 {
	for _, ids := range [...][]uint64{f.state.GetVoters(), f.state.GetVotersOutgoing()} {
		for _, v := range ids {
			if v != id {
				return v
			}
		}
	}
	return raft.None
}

func (f *configuration) hasMemberNotIn(cs *raftpb.ConfState) bool {
	known := func(id uint64) bool {
		return slices.Contains(cs.GetVoters(), id) || slices.Contains(cs.GetLearners(), id) || slices.Contains(cs.GetVotersOutgoing(), id)
	}
	return !slices.Equal(filter(f.members, known), f.members)
}

// isReservedID reports whether raft gives an ID a special meaning, so that no member may have it.
func isReservedID(id uint64) bool { return id == raft.None || raft.IsLocalMsgTarget(id) }

// CheckConfState returns an error if raft could not start with the configuration cs.
func CheckConfState(cs *raftpb.ConfState) error {
	if cs == nil || len(cs.GetVoters()) == 0 {
		return fmt.Errorf("%w: no voters", ErrInvalidChange)
	}
	for _, ids := range [...][]uint64{cs.GetVoters(), cs.GetLearners(), cs.GetVotersOutgoing(), cs.GetLearnersNext()} {
		sorted := slices.Sorted(slices.Values(ids))
		if len(slices.Compact(sorted)) < len(ids) || slices.Contains(ids, raft.None) {
			return fmt.Errorf("%w: invalid member IDs %x: one ID is 0, or two IDs are equal", ErrInvalidChange, ids)
		}
	}
	changer, err := changerFor(cs)
	if err != nil {
		return err
	}
	if err := cs.Equivalent(changer.Tracker.ConfState()); err != nil {
		return fmt.Errorf("%w: %w", ErrInvalidChange, err)
	}
	return nil
}

// checkChange returns an error if raft could not apply cc in the configuration cs. raft
// itself would panic. The result depends only on the arguments, so that all members
// reject the same changes.
func checkChange(cs *raftpb.ConfState, cc *raftpb.ConfChangeV2) error {
	changer, err := changerFor(cs)
	if err != nil {
		return err
	}
	switch autoLeave, joint := cc.EnterJoint(); {
	case cc.LeaveJoint():
		_, _, err = changer.LeaveJoint()
	case joint:
		_, _, err = changer.EnterJoint(autoLeave, cc.GetChanges()...)
	default:
		_, _, err = changer.Simple(cc.GetChanges()...)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrInvalidChange, err)
	}
	return nil
}

func changerFor(cs *raftpb.ConfState) (confchange.Changer, error) {
	changer := confchange.Changer{Tracker: tracker.MakeProgressTracker(1, 0), LastIndex: 1}
	cfg, progress, err := confchange.Restore(changer, cs)
	if err != nil {
		return changer, fmt.Errorf("%w: %w", ErrInvalidChange, err)
	}
	changer.Tracker.Config = cfg
	changer.Tracker.Progress = progress
	return changer, nil
}

func filter(ids []uint64, keep func(uint64) bool) []uint64 {
	return slices.DeleteFunc(slices.Clone(ids), func(id uint64) bool { return !keep(id) })
}
