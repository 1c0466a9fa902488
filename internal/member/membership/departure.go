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

// Depart announces that this member stops or leaves. If a learner can take its vote, Depart waits until the autopilot has moved
// the vote. It reports whether the time ran out first. Without the autopilot, Depart does nothing.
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
	// A learner gets the vote before it has copied the history. A member that leaves waits for the copy in RemoveMember.
	mayHaveHeir := d == replica.Stopping && len(before.Learners) > 0
	if mayHaveHeir && ms.reachesMajority() {
		if err := h.AwaitHandover(ctx, h.ID); err != nil {
			h.Log.Warn("this member stops before the others have copied its history")
		}
	}
	return false
}

// isNeeded asks the leader whether this member should delay its end.
func (ms *Membership) isNeeded(ctx context.Context) bool {
	s := ms.host.Replica.Status()
	request := departRequest{Member: ms.host.ID}
	// Count the member list, because s lacks a voter that is being demoted.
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
		// The leadership may be moving. Wait if a later request can succeed, and a learner could take the vote.
		canRetry := kv.CodeOf(err) != kv.Unsupported && !s.Leaderless
		return canRetry && slices.ContainsFunc(ms.host.Machine.Members(), func(m kv.Member) bool { return m.Learner })
	}
	return response.Needed
}

// reachesMajority reports whether this member and its connected peers contain a majority of the voters. It is false for the last
// members of a cluster that shuts down, so they stop without a wait.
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

// ServeDeparture tells a member whether it should delay its end.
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
