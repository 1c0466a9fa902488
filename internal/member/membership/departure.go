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
		// NoMajority means that the cluster will lose its quorum once the members that have
		// announced a shutdown have stopped. A leader of version 0.4.0 never sets it.
		NoMajority bool `json:"no_majority,omitempty"`
	}
)

// Handover is the result of [Membership.Depart].
type Handover struct {
	// TimedOut means that the leader has not confirmed in time that the cluster can do without this
	// member.
	TimedOut bool
	// NoMajority means that the leader expects to lose its quorum once all members that have
	// announced a shutdown have stopped.
	NoMajority bool
}

// Depart announces to the leader that this member is about to stop or to leave. If a learner can
// replace this member as a voter, Depart waits until the autopilot has made that change. If the
// autopilot is off, Depart does nothing.
func (ms *Membership) Depart(ctx context.Context, d replica.Departure) (result Handover) {
	h := &ms.host
	if h.Transport == nil || h.OperatorManaged || !h.Machine.Settings().Autopilot {
		return result
	}
	h.Replica.SetDeparture(d)
	before := h.Replica.Status()
	ctx, cancel := context.WithTimeout(ctx, peercall.Timeout(h.ElectionTimeout))
	defer cancel()
	var pause time.Duration
	retryUntil := time.Now().Add(peercall.Unit(h.ElectionTimeout))
	for {
		response := ms.askLeader(ctx, retryUntil)
		result.NoMajority = response.NoMajority
		if !response.Needed {
			break
		}
		pause = backoff.Next(pause, time.Millisecond, h.Heartbeat/2)
		select {
		case <-h.Done:
			return result
		case <-ctx.Done():
			h.Log.Warn("the leader has not confirmed in time that the cluster can do without this member")
			result.TimedOut = true
			return result
		case <-time.After(pause):
		}
	}
	// A stopping member may have an heir: a learner that replaces it as a voter. Wait until the
	// heir has copied this member's change history. If the member leaves for good, RemoveMember
	// waits instead.
	mayHaveHeir := d == replica.Stopping && len(before.Learners) > 0
	if mayHaveHeir && ms.reachesMajority() {
		if err := h.AwaitHandover(ctx, h.ID); err != nil {
			h.Log.Warn("this member stops before the others have copied its history")
		}
	}
	return result
}

// askLeader asks the leader whether this member should keep running for now, instead of stopping or
// leaving.
func (ms *Membership) askLeader(ctx context.Context, retryUntil time.Time) departResponse {
	s := ms.host.Replica.Status()
	request := departRequest{Member: ms.host.ID}
	// There is no need to ask the leader if this member reaches no majority, or is the only member.
	// Take the member count from the state machine, because the Raft status omits a voter that is
	// being demoted.
	if !ms.reachesMajority() || len(ms.host.Machine.Members()) < 2 {
		return departResponse{}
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
		// Ask the leader again unless there is none, or it does not support the request. Other
		// errors may be temporary, for example during a leadership transfer.
		canRetry := kv.CodeOf(err) != kv.Unsupported && !s.Leaderless
		hasLearner := slices.ContainsFunc(ms.host.Machine.Members(), func(m kv.Member) bool { return m.Learner })
		// Waiting is worthwhile if a learner could replace this member as a voter. Without a
		// learner, wait only until retryUntil: the leader may be shutting down too, and the next
		// leader can tell whether this member is still needed.
		isWorthWaiting := hasLearner || time.Now().Before(retryUntil)
		return departResponse{Needed: canRetry && isWorthWaiting}
	}
	return response
}

// reachesMajority reports whether this member is connected to a majority of the voters, counting
// itself. If not, a stopping member need not wait for a replacement.
func (ms *Membership) reachesMajority() bool {
	c := ms.CountVoters()
	reached := c.Connected
	if c.HasVote {
		reached++
	}
	return reached > c.All/2
}

// VoterCount describes the voters of the cluster, as this member sees them.
type VoterCount struct {
	All       int  // all voters
	Connected int  // the other voters to which this member has a connection
	HasVote   bool // this member is a voter
}

// CountVoters counts the voters in the current Raft configuration of this member.
func (ms *Membership) CountVoters() VoterCount {
	voters := ms.host.Replica.Status().Voters
	c := VoterCount{All: len(voters), HasVote: slices.Contains(voters, uint64(ms.host.ID))}
	if ms.host.Transport == nil {
		return c
	}
	for _, p := range ms.host.Transport.Peers() {
		if p.Connected && slices.Contains(voters, p.ID) {
			c.Connected++
		}
	}
	return c
}

// ServeDeparture answers a member that wants to stop or to leave: the response says whether that
// member should keep running for now.
func (ms *Membership) ServeDeparture(ctx context.Context, r departRequest) (departResponse, error) {
	v, leads := ms.localView(ctx)
	if !leads {
		return departResponse{}, kv.ErrNotLeader
	}
	needed := v.Needs(r.Member)
	if needed {
		ms.autopilot.Wake()
	}
	return departResponse{Needed: needed, NoMajority: !v.HasMajority()}, nil
}
