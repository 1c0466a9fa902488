package member

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/concord-kv/concord/internal/member/leader/autopilot"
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
	v = autopilot.View{Term: kv.Term(peers.Term), Self: c.id, ContactTimeout: c.cfg.ElectionTimeout, ChangePending: peers.ChangePending}
	v.ReadSettings(c.machine)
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
	c.addRoundTrips(&v)
	c.askSuccessors(ctx, &v)
	return v, true
}

func (c managedCluster) addRoundTrips(v *autopilot.View) {
	for _, p := range c.transport.Peers() {
		for i := range v.Members {
			if v.Members[i].ID == kv.MemberID(p.ID) {
				v.Members[i].RoundTrip = p.RoundTrip
			}
		}
	}
}

// askSuccessors asks each voter that may get the leadership whether it can lead.
func (c managedCluster) askSuccessors(ctx context.Context, v *autopilot.View) {
	var group sync.WaitGroup
	for _, m := range v.Successors() {
		group.Go(func() {
			r, err := callMember(ctx, c.Node, m.Member, leadRequest{true}, func(r *leadResponse) kv.MemberID { return r.Member })
			m.CannotLead = err != nil || !r.CanLead
		})
	}
	group.Wait()
}

// canLead is false for some time after a handover because of the disk. Otherwise the leadership would move
// between this member and a faster one again and again.
func (c managedCluster) canLead() bool {
	hinders := func(c kv.Condition) bool {
		return c.Reason != "" && (!c.Minor || c.Name == "disk_latency" || c.Name == "disk_space")
	}
	return !c.replica.HadSlowDisk() && !c.service.quarantined.Load() && !slices.ContainsFunc(c.Conditions(), hinders)
}

func (c managedCluster) rank(voter uint64) int {
	v := autopilot.View{LeaderZone: c.machine.Settings().LeaderZone}
	for _, m := range c.machine.Members() {
		v.Members = append(v.Members, autopilot.Member{Member: m})
	}
	c.addRoundTrips(&v)
	return v.Rank(kv.MemberID(voter))
}

func (c managedCluster) Change(ctx context.Context, term kv.Term, a autopilot.Action) error {
	if a.Leader != 0 {
		return mapError(c.replica.TransferLeader(ctx, uint64(a.Leader)))
	}
	return c.changeAsLeader(ctx, term, a.Changes(c.machine))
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
	if s.Level >= machine.Level3 {
		out.RemoveAfter, out.LeaderZone = cmp.Or(s.RemoveAfter, machine.DefaultRemoveAfter), s.LeaderZone
	}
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
	if err := addPlacement(n.machine, &change, a.RemoveAfter, a.LeaderZone); err != nil {
		return err
	}
	return n.changeSettings(ctx, change)
}
