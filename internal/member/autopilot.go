package member

import (
	"context"

	"github.com/concord-kv/concord/internal/leader/autopilot"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// managedCluster implements [autopilot.Cluster], through which the autopilot manages the members.
type managedCluster struct{ *Node }

func (c managedCluster) View(ctx context.Context) (v autopilot.View, leads bool) {
	peers, err := c.replica.Peers(ctx)
	if err != nil || peers.Term == 0 {
		return v, false
	}
	inRaft := map[kv.MemberID]replica.Peer{}
	for _, p := range peers.List {
		inRaft[kv.MemberID(p.ID)] = p
	}
	s := c.machine.Settings()
	v = autopilot.View{
		Term: kv.Term(peers.Term), Self: c.id, Enabled: s.Autopilot, TargetVoters: c.machine.VoterTarget(),
		ContactTimeout: c.cfg.ElectionTimeout, DeadAfter: s.DeadAfter, ChangePending: peers.ChangePending,
	}
	for _, m := range c.machine.Members() {
		p, ok := inRaft[m.ID]
		if !ok && m.ID != c.id {
			v.ChangePending = true // Raft has not applied the change of the member list yet
		}
		delete(inRaft, m.ID)
		v.Members = append(v.Members, autopilot.Member{Member: m, SilentFor: p.SilentFor, CaughtUp: p.CaughtUp, Lag: p.Lag})
		if last := &v.Members[len(v.Members)-1]; m.Learner {
			last.Unfit = c.unfit.reason(m.ID)
			last.CaughtUp = last.CaughtUp && last.Unfit == ""
		}
	}
	v.ChangePending = v.ChangePending || len(inRaft) > 0
	return v, true
}

func (c managedCluster) Change(ctx context.Context, term kv.Term, a autopilot.Action) error {
	var changes []machine.MemberChange
	for _, id := range a.Promote {
		changes = append(changes, machine.MemberChange{Op: machine.PromoteMember, Member: kv.Member{ID: id}})
	}
	for _, id := range a.Remove {
		changes = append(changes, machine.MemberChange{Op: machine.RemoveMember, Member: kv.Member{ID: id}})
	}
	return c.changeAsLeader(ctx, term, changes)
}

var _ kv.AutopilotAdmin = (*Node)(nil)

func (n *Node) Autopilot(ctx context.Context) (kv.AutopilotStatus, error) {
	if err := n.Authorize(ctx, kv.AnyUser); err != nil {
		return kv.AutopilotStatus{}, err
	}
	s := n.machine.Settings()
	out := kv.AutopilotStatus{Autopilot: kv.Autopilot{
		Enabled: s.Autopilot && !n.cfg.OperatorManaged, Voters: n.machine.VoterTarget(), DeadAfter: s.DeadAfter,
	}}
	if leader, r := n.autopilotReport(ctx); r.Term != 0 {
		out.Leader, out.Judgement = leader, r.Explanation
	}
	return out, ctx.Err()
}

// autopilotReport returns the leader's autopilot report. The term in the report is 0 if there is no leader
// or the leader does not respond in time.
func (n *Node) autopilotReport(ctx context.Context) (kv.MemberID, autopilot.Report) {
	if r := n.autopilot.Report(); r.Term != 0 {
		return n.id, r
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	leader := kv.MemberID(n.replica.Status().Leader)
	addr := n.leaderAddr()
	if addr == "" || leader == n.id {
		return 0, autopilot.Report{}
	}
	var response autopilotResponse
	if err := n.callPeer(ctx, addr, autopilotRequest{true}, &response); err != nil || response.Report == nil {
		return 0, autopilot.Report{}
	}
	return leader, *response.Report
}

func (n *Node) SetAutopilot(ctx context.Context, a kv.Autopilot) error {
	if n.cfg.OperatorManaged {
		return kv.Errorf(kv.FailedPrecondition, "this cluster has no autopilot: its members are added and removed manually, as in etcd")
	}
	if err := validateAutopilot(a.Voters, &a.DeadAfter); err != nil {
		return err
	}
	change := machine.SettingsChange{Autopilot: &a.Enabled, DeadAfter: &a.DeadAfter}
	if a.Voters != n.machine.VoterTarget() { // an unchanged value is not saved, so that the default remains in effect
		change.Voters = &a.Voters
	}
	return n.changeSettings(ctx, change)
}
