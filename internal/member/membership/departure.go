package membership

import (
	"context"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/sys/backoff"
	"github.com/concord-kv/concord/kv"
)

type (
	departRequest struct {
		Member kv.MemberID `json:"depart,string"`
	}
	departResponse struct {
		Needed bool `json:"needed"`
	}
)

// Depart announces to the leader that this member is about to stop or to leave. If a learner can replace this member as a
// voter, Depart waits until the autopilot has made that change. It returns true if the wait has timed out. If the autopilot is
// off, Depart does nothing.
func (ms *Membership) Depart(ctx context.Context, d replica.Departure) (unfinished bool) {
	h := &ms.host
	if h.Transport == nil || h.OperatorManaged || !h.Machine.Settings().Autopilot {
		return false
	}
	h.Replica.SetDeparture(d)
	before := h.Replica.Status()
	ctx, cancel := context.WithTimeout(ctx, peercall.Timeout(h.ElectionTimeout))
	defer cancel()
	var pause time.Duration
	for ms.isNeeded(ctx) {
		pause = backoff.Next(pause, time.Millisecond, h.Heartbeat/2)
		select {
		case <-h.Done:
			return false
		case <-ctx.Done():
			h.Log.Warn("the leader has not confirmed in time that the cluster can do without this member")
			return true
		case <-time.After(pause):
		}
	}
	// A learner can replace this voter before the learner has copied this member's history records. If this member only stops, wait here
	// for that copy. A member that leaves the cluster waits for the copy in RemoveMember instead.
	mayHaveHeir := d == replica.Stopping && len(before.Learners) > 0
	if mayHaveHeir && ms.reachesMajority() {
		if err := h.AwaitHandover(ctx, h.ID); err != nil {
			h.Log.Warn("this member stops before the others have copied its history")
		}
	}
	return false
}

// isNeeded asks the leader whether this member should keep running for now, instead of stopping or leaving.
func (ms *Membership) isNeeded(ctx context.Context) bool {
	s := ms.host.Replica.Status()
	request := departRequest{Member: ms.host.ID}
	// Take the number of members from the member list, because the Raft status s omits a voter that is being demoted.
	if !ms.reachesMajority() || len(ms.host.Machine.Members()) < 2 {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, ms.host.Peers.Limit(kv.MemberID(s.Leader)))
	defer cancel()
	response, err := ms.ServeDeparture(ctx, request)
	addr := ms.leaderAddr()
	knowsOtherLeader := addr != "" && s.Role != replica.Leader
	if err != nil && knowsOtherLeader {
		err = ms.host.Peers.Call(ctx, addr, request, &response)
	}
	if err != nil {
		// The request to the leader may have failed because of a leadership transfer. Keep this member running if a later request can
		// succeed, and if there is a learner that could replace this member as a voter.
		canRetry := kv.CodeOf(err) != kv.Unsupported && !s.Leaderless
		return canRetry && slices.ContainsFunc(ms.host.Machine.Members(), func(m kv.Member) bool { return m.Learner })
	}
	return response.Needed
}

// reachesMajority reports whether this member and its connected peers include a majority of the voters. When a whole cluster shuts down,
// the result is false on the last members, so they do not wait to be replaced before they stop.
func (ms *Membership) reachesMajority() bool {
	voters := ms.host.Replica.Status().Voters
	reached := []uint64{uint64(ms.host.ID)}
	for _, p := range ms.host.Transport.Peers() {
		if p.Connected {
			reached = append(reached, p.ID)
		}
	}
	reachedVoters := slices.DeleteFunc(reached, func(id uint64) bool { return !slices.Contains(voters, id) })
	return len(reachedVoters) > len(voters)/2
}

// ServeDeparture answers a member that wants to stop or to leave: the response says whether that member should keep running
// for now.
func (ms *Membership) ServeDeparture(ctx context.Context, r departRequest) (departResponse, error) {
	v, leads := ms.localView(ctx)
	if !leads {
		return departResponse{}, kv.ErrNotLeader
	}
	needed := v.Needs(r.Member)
	if needed {
		ms.autopilot.Wake()
	}
	return departResponse{Needed: needed}, nil
}
