package membership

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/concord-kv/concord/internal/member/leader/autopilot"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/kv"
)

var _ autopilot.Cluster = (*Membership)(nil)

func (ms *Membership) View(ctx context.Context) (v autopilot.View, leads bool) {
	if !ms.host.Path.HasLevel() { // the raise can change the target number of voters
		return v, false
	}
	v, leads = ms.localView(ctx)
	ms.askSuccessors(ctx, &v)
	return v, leads
}

func (ms *Membership) localView(ctx context.Context) (v autopilot.View, leads bool) {
	peers, err := ms.host.Replica.Peers(ctx)
	if err != nil || peers.Term == 0 {
		return v, false
	}
	v = autopilot.NewView(ms.host.Machine, &peers, ms.host.ElectionTimeout)
	for i := range v.Members {
		if m := &v.Members[i]; m.Learner {
			m.Unfit = cmp.Or(m.Unfit, ms.unfit.reason(m.ID))
			m.CaughtUp = m.CaughtUp && m.Unfit == ""
		}
	}
	ms.addLinks(&v)
	return v, true
}

// addLinks adds the measurements of the transport to v.
func (ms *Membership) addLinks(v *autopilot.View) {
	for i := range v.Members {
		m := &v.Members[i]
		p, _ := ms.host.Transport.Peer(uint64(m.ID))
		m.RoundTrip = p.Distance
		// The replica's age is better, because it includes what other members have heard.
		m.AbsentFor = cmp.Or(m.AbsentFor, ms.absentFor(p))
	}
}

// askSuccessors asks each candidate for a leadership transfer whether it can lead. It sets
// CannotLead for those that say no or do not respond.
func (ms *Membership) askSuccessors(ctx context.Context, v *autopilot.View) {
	var group sync.WaitGroup
	for _, m := range v.Successors() {
		group.Go(func() {
			r, err := peercall.Member(ctx, ms.host.Peers, m.Member, leadRequest{Lead: true}, func(r *leadResponse) kv.MemberID { return r.Member })
			m.CannotLead = m.CannotLead || err != nil || !r.CanLead
		})
	}
	group.Wait()
}

// canLead reports whether this member could take over the leadership. It checks what the leader
// cannot see: a recent failure of this member as the leader, and its local faults and health
// conditions.
func (ms *Membership) canLead() bool {
	if ms.host.Replica.FailedAsLeader() || ms.host.Replica.Fault() != replica.NoFault {
		return false
	}
	return !slices.ContainsFunc(ms.host.Reports.Conditions(), func(c kv.Condition) bool {
		hindersLeader := !c.Minor || c.Name == "disk_latency"
		return c.Reason != "" && hindersLeader
	})
}

// Rank rates how suitable a voter is as leader, by its zone and its round-trip time. A lower value
// is better; see [autopilot.View.Rank].
func (ms *Membership) Rank(voter uint64) int {
	v := autopilot.View{LeaderZone: ms.host.Machine.Settings().LeaderZone}
	for _, m := range ms.host.Machine.Members() {
		v.Members = append(v.Members, autopilot.Member{Member: m})
	}
	ms.addLinks(&v)
	return v.Rank(kv.MemberID(voter))
}

func (ms *Membership) Change(ctx context.Context, term kv.Term, a autopilot.Action) error {
	if a.Leader != 0 {
		return writepath.MapError(ms.host.Replica.TransferLeader(ctx, uint64(a.Leader)))
	}
	return ms.changeAsLeader(ctx, term, a.Changes(ms.host.Machine), a.Urgent)
}

var _ kv.AutopilotAdmin = (*Membership)(nil)

func (ms *Membership) Autopilot(ctx context.Context) (kv.AutopilotStatus, error) {
	if err := ms.host.Access.Authorize(ctx, kv.AnyUser); err != nil {
		return kv.AutopilotStatus{}, err
	}
	out := kv.AutopilotStatus{Autopilot: ms.settings()}
	if leader, r := ms.autopilotReport(ctx); r.Term != 0 {
		out.Leader = leader
		out.Judgement = r.Explanation
	}
	return out, ctx.Err()
}

// autopilotReport returns the leader's autopilot report. The term in the report is 0 if there is no
// leader or the leader does not respond in time.
func (ms *Membership) autopilotReport(ctx context.Context) (kv.MemberID, autopilot.Report) {
	if r := ms.LastDecision(); r.Term != 0 {
		return ms.host.ID, r
	}
	leader := kv.MemberID(ms.host.Replica.Status().Leader)
	addr := ms.leaderAddr()
	if addr == "" || leader == ms.host.ID {
		return 0, autopilot.Report{}
	}
	ctx, cancel := context.WithTimeout(ctx, ms.host.Peers.Limit(leader))
	defer cancel()
	var response autopilotResponse
	if err := ms.host.Peers.Call(ctx, addr, autopilotRequest{Autopilot: true}, &response); err != nil || response.Report == nil {
		return 0, autopilot.Report{}
	}
	return leader, *response.Report
}
