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
		// announced a shutdown have stopped.
		NoMajority bool `json:"no_majority,omitempty"`
	}
)

// Handover is the result of [Membership.Depart].
type Handover struct {
	// TimedOut means that the leader has not confirmed in time that the cluster can do without this
	// member.
	TimedOut bool
	// NoMajority means that the leader expects to lose its quorum once all members that have
	// announced a shutdown have stopped, or that a voter has waited for its answer in vain.
	NoMajority bool
}

// maxHandover limits a handover, in multiples of [peercall.Unit]. With the default timing, a stop
// then fits into the 30 s that service managers usually allow.
const maxHandover = 20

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
	ctx, cancel := context.WithTimeout(ctx, maxHandover*peercall.Unit(h.ElectionTimeout))
	defer cancel()
	result = ms.awaitRelease(ctx)
	if result.TimedOut {
		h.Log.Warn("the leader has not confirmed in time that the cluster can do without this member", "majority-at-risk", result.NoMajority)
		return result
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

// awaitRelease waits until the leader no longer needs this member, or ctx ends. It gives up earlier
// if the handover makes no progress and the majority does not depend on it. Several voters that
// stop together are replaced one by one, so each change of the voters or the leader is progress.
func (ms *Membership) awaitRelease(ctx context.Context) Handover {
	h := &ms.host
	last := h.Replica.Status()
	progressAt := time.Now()
	retryUntil := time.Now().Add(peercall.Unit(h.ElectionTimeout))
	response := departResponse{NoMajority: last.HasVote(uint64(h.ID))} // until the leader has answered
	var pause time.Duration
	for {
		response = ms.askLeader(ctx, retryUntil, response)
		if !response.Needed {
			return Handover{NoMajority: response.NoMajority}
		}
		s := h.Replica.Status()
		if s.Leader != last.Leader || !slices.Equal(s.Voters, last.Voters) {
			last = s
			progressAt = time.Now()
		}
		isStalled := time.Since(progressAt) >= peercall.Timeout(h.ElectionTimeout)
		// A joint configuration also needs a majority of the old voters.
		isOutgoingVoter := s.HasVote(uint64(h.ID)) && !slices.Contains(s.Voters, uint64(h.ID))
		if isStalled && !response.NoMajority && !isOutgoingVoter {
			return Handover{TimedOut: true}
		}
		pause = backoff.Next(pause, time.Millisecond, h.Heartbeat/2)
		select {
		case <-h.Done:
			return Handover{}
		case <-ctx.Done():
			return Handover{TimedOut: true, NoMajority: response.NoMajority}
		case <-time.After(pause):
		}
	}
}

// askLeader asks the leader whether this member should keep running for now, instead of stopping or
// leaving. While it is worth asking again, a failed request keeps the previous NoMajority.
func (ms *Membership) askLeader(ctx context.Context, retryUntil time.Time, previous departResponse) departResponse {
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
		// Ask the leader again unless there is none. The error may be temporary, for example during
		// a leadership transfer.
		canRetry := !s.Leaderless
		hasLearner := slices.ContainsFunc(ms.host.Machine.Members(), func(m kv.Member) bool { return m.Learner })
		// Waiting is worthwhile if a learner could replace this member as a voter. Without a
		// learner, wait only until retryUntil: the leader may be shutting down too, and the next
		// leader can tell whether this member is still needed.
		isWorthWaiting := hasLearner || time.Now().Before(retryUntil)
		if canRetry && isWorthWaiting {
			return departResponse{Needed: true, NoMajority: previous.NoMajority}
		}
		return departResponse{}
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
