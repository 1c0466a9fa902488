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

// Depart announces the end of this member, and waits until the autopilot has given its vote to a learner, if it can.
// It reports whether the time ran out first.
func (ms *Membership) Depart(ctx context.Context, d replica.Departure) (unfinished bool) {
	h := &ms.host
	if h.Transport == nil || h.OperatorManaged || !h.Machine.Settings().Autopilot {
		return false
	}
	h.Replica.SetDeparture(d)
	before := h.Replica.Status()
	ctx, cancel := context.WithTimeout(ctx, peercall.Timeout(h.ElectionTimeout))
	defer cancel()
	for pause := time.Duration(0); ms.isNeeded(ctx); {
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
	if d == replica.Stopping && len(before.Learners) > 0 && ms.reachesMajority() { // its successor may still copy the history
		if err := h.AwaitHandover(ctx, h.ID); err != nil {
			h.Log.Warn("this member stops before the others have copied its history")
		}
	}
	return false
}

func (ms *Membership) isNeeded(ctx context.Context) bool {
	s, request := ms.host.Replica.Status(), departRequest{ms.host.ID}
	if !ms.reachesMajority() || len(ms.host.Machine.Members()) < 2 { // s lacks a voter that is being demoted
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, ms.host.Peers.Limit(kv.MemberID(s.Leader)))
	defer cancel()
	response, err := ms.ServeDeparture(ctx, request)
	if addr := ms.leaderAddr(); err != nil && addr != "" && s.Role != replica.Leader {
		err = ms.host.Peers.Call(ctx, addr, request, &response)
	}
	if err != nil { // the leadership may be moving
		isLearner := func(m kv.Member) bool { return m.Learner }
		return kv.CodeOf(err) != kv.Unsupported && !s.Leaderless && slices.ContainsFunc(ms.host.Machine.Members(), isLearner)
	}
	return response.Needed
}

// reachesMajority is false for the last members of a cluster that shuts down.
func (ms *Membership) reachesMajority() bool {
	voters := ms.host.Replica.Status().Voters
	reached := []uint64{uint64(ms.host.ID)}
	for _, p := range ms.host.Transport.Peers() {
		if p.Connected {
			reached = append(reached, p.ID)
		}
	}
	return len(slices.DeleteFunc(reached, func(id uint64) bool { return !slices.Contains(voters, id) })) > len(voters)/2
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
	return departResponse{needed}, nil
}
