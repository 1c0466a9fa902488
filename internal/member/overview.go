package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/member/peertls"
	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/kv"
)

var _ kv.ClusterAdmin = (*Node)(nil)

type memberStatus struct {
	Report  kv.MemberReport      `json:"report"`
	Commits []stats.CommitSample `json:"marks"`
	// Members is the member list. Older programs send neither it nor Acknowledging.
	Members []kv.Member `json:"members,omitempty"`
	// Acknowledging contains the leader and the members that acknowledge its log. It is empty unless the member is a
	// working leader.
	Acknowledging []kv.MemberID `json:"acknowledging,omitempty"`
}

// acknowledging returns n and the connected members that acknowledge its log, or nil unless n is a working leader.
func acknowledging(n *Node) []kv.MemberID {
	s := n.replica.Status()
	if s.Role != replica.Leader {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), statusTimeout/2)
	defer cancel()
	peers, err := n.replica.Peers(ctx)
	if (err != nil || peers.Term == 0) && (len(s.Voters) > 1 || s.DiskStalled) { // the only voter needs no acknowledgements
		return nil
	}
	ids := []kv.MemberID{n.id}
	if n.transport == nil {
		return ids
	}
	for _, link := range n.transport.Peers() {
		if link.Connected && slices.ContainsFunc(peers.List, func(p replica.Peer) bool { return p.ID == link.ID && p.Acknowledges }) {
			ids = append(ids, kv.MemberID(link.ID))
		}
	}
	return ids
}

// leads reports whether the member was a working leader.
func (s *memberStatus) leads() bool {
	return s != nil && s.Report.Role == kv.LeaderRole && (s.Members == nil || len(s.Acknowledging) > 0)
}

// acknowledgedBy reports whether a member acknowledges the log of the leader s.
func (s *memberStatus) acknowledgedBy(id kv.MemberID) bool {
	if s.Members != nil {
		return slices.Contains(s.Acknowledging, id)
	}
	p := peerReport(s, id)
	return id == s.Report.Member || p != nil && p.Connected
}

func (n *Node) memberStatus() *memberStatus {
	now := time.Now()
	writes := n.history.RecentWrites(&n.counters.LogWrites, stats.LastMinute)
	r := kv.MemberReport{
		Status: n.Status(), Zone: n.cfg.Zone, UpTime: n.history.Uptime(now), LogWrite: writes.Quantile(0.99),
		Resident: stats.ResidentMemory(), DiskFree: stats.DiskFree(n.cfg.Dir),
		DiskFull: n.wal.DiskFull(), DiskStalled: n.replica.Status().DiskStalled,
		Processor: stats.CPUTime(), Figures: n.Figures(), Served: n.loadServerStats(), Copy: copyProgress(n),
		KeyIDs: n.Keys.Report(), Backups: n.Backups.Report(),
	}
	r.Figures.Quotas = nil
	if settings := n.equalSettings.Load(); settings != nil {
		r.Settings = *settings
	}
	for _, c := range n.Conditions() {
		if c.Reason != "" {
			r.Wrong = append(r.Wrong, c)
		}
	}
	r.MemoryLimit, r.MemoryUsed, r.MemoryFull = n.memory.Usage()
	if n.transport != nil {
		for _, p := range n.transport.Peers() {
			r.Peers = append(r.Peers, kv.PeerReport{Member: kv.MemberID(p.ID), Connected: p.Connected, RoundTrip: p.RoundTrip, Silent: p.Silent})
		}
	}
	return &memberStatus{Report: r, Commits: n.history.Commits(now), Members: n.machine.Members(), Acknowledging: acknowledging(n)}
}

type statusResult struct {
	status *memberStatus
	err    error
}

func (n *Node) Overview(ctx context.Context) (kv.Overview, error) {
	if err := n.Authorize(ctx, kv.AnyUser); err != nil {
		return kv.Overview{}, err
	}
	select {
	case <-n.done:
		return kv.Overview{}, kv.ErrClosed
	default:
	}
	// Wait for the current member list. Without a majority, use the local list, which can be old.
	short, cancel := context.WithTimeout(ctx, statusTimeout/2)
	_ = n.barrier(short, kv.Strong)
	cancel()
	if err := ctx.Err(); err != nil {
		return kv.Overview{}, err
	}
	members, results := collectStatus(ctx, n)
	if err := ctx.Err(); err != nil {
		return kv.Overview{}, err
	}
	o := newOverview(members, results)
	o.Cluster, o.Asked, o.Alarms = kv.ClusterID(n.savedMemberFile().ClusterID), n.id, n.Alarms()
	return o, nil
}

// collectStatus returns the newest member list of all members that respond, and the status of each member in it.
func collectStatus(ctx context.Context, n *Node) (members []kv.Member, results []statusResult) {
	members = n.machine.Members()
	newest := n.machine.Status().Applied
	if len(members) == 0 && n.transport != nil { // the member has no data yet
		members = []kv.Member{{ID: n.id, Name: n.cfg.Name, Learner: true}}
		for _, p := range n.transport.Peers() {
			members = append(members, kv.Member{ID: kv.MemberID(p.ID), PeerAddrs: []string{p.Addr}})
		}
	}
	results = make([]statusResult, len(members))
	request := func() {
		var group sync.WaitGroup
		for i, m := range members {
			if results[i] == (statusResult{}) {
				group.Go(func() { results[i] = requestStatus(ctx, n, m) })
			}
		}
		group.Wait()
	}
	request()
	known := map[kv.MemberID]statusResult{}
	for i, m := range members {
		known[m.ID] = results[i]
	}
	for _, r := range results {
		if s := r.status; s != nil && s.Report.Member != n.id && s.Report.Applied > newest && len(s.Members) > 0 {
			members, newest = s.Members, s.Report.Applied
		}
	}
	results = make([]statusResult, len(members))
	for i, m := range members {
		results[i] = known[m.ID]
	}
	request()
	return members, results
}

func requestStatus(ctx context.Context, n *Node, m kv.Member) statusResult {
	if m.ID == n.id {
		return statusResult{status: n.memberStatus()}
	}
	response, err := callMember(ctx, n, m, statusRequest{true}, func(r *statusResponse) kv.MemberID {
		if r.Status == nil {
			return 0
		}
		return r.Status.Report.Member
	})
	if err != nil {
		return statusResult{err: err}
	}
	return statusResult{status: response.Status}
}

func newOverview(members []kv.Member, results []statusResult) (o kv.Overview) {
	byID := map[kv.MemberID]*memberStatus{}
	for i, r := range results {
		if r.status == nil || r.err != nil {
			continue
		}
		byID[members[i].ID] = r.status
		if s := &r.status.Report.Status; s.Term > o.Term || s.Term == o.Term && o.Leader == 0 {
			o.Term, o.Leader = s.Term, s.Leader
		}
	}
	leader := byID[o.Leader]
	o.Unconfirmed = !leader.leads()
	for i, m := range members {
		view := kv.MemberOverview{Member: m}
		if leader != nil {
			view.Connected = m.ID == o.Leader
			if p := peerReport(leader, m.ID); p != nil {
				view.Connected, view.RoundTrip = p.Connected, p.RoundTrip
			}
		}
		view.Unacknowledged = !o.Unconfirmed && !leader.acknowledgedBy(m.ID)
		if s := byID[m.ID]; s != nil {
			view.Report = &s.Report
			if leader != nil && leader.Report.Committed > s.Report.Applied && m.ID != o.Leader {
				view.Lag = leader.Report.Committed - s.Report.Applied
				view.Behind = stats.Delay(leader.Commits, s.Report.Applied)
			}
		} else {
			view.Err = fmt.Sprint(results[i].err)
			view.OtherSecret = errors.Is(results[i].err, peertls.ErrOtherSecret)
			view.Silent = silentFor(byID, m.ID)
		}
		o.Members = append(o.Members, view)
	}
	slices.SortFunc(o.Members, func(a, b kv.MemberOverview) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	return o
}

func peerReport(s *memberStatus, id kv.MemberID) *kv.PeerReport {
	for i := range s.Report.Peers {
		if s.Report.Peers[i].Member == id {
			return &s.Report.Peers[i]
		}
	}
	return nil
}

// silentFor returns for how long the member with the given ID has sent no messages. Each member in
// byID reports such a time, and the result is the shortest one.
func silentFor(byID map[kv.MemberID]*memberStatus, id kv.MemberID) (shortest time.Duration) {
	known := false
	for _, s := range byID {
		if p := peerReport(s, id); p != nil && (!known || p.Silent < shortest) {
			shortest, known = p.Silent, true
		}
	}
	return shortest
}

// Follow implements [kv.ClusterAdmin]. The sequence is empty if the caller has no permission to
// list the members.
func (n *Node) Follow(ctx context.Context) iter.Seq[kv.MembershipView] {
	return func(yield func(kv.MembershipView) bool) {
		if n.Authorize(ctx, kv.AnyUser) != nil {
			return
		}
		var last *kv.MembershipView
		for {
			// Get the notification channels before reading the status, so that no change is missed.
			raftChanged, configChanged := n.replica.Changed(), n.machine.ConfigChanged()
			s := n.Status()
			v := kv.MembershipView{Leader: s.Leader, Term: s.Term, Role: s.Role, Members: n.machine.Members()}
			if last == nil || !equalViews(last, &v) {
				if !yield(v) {
					return
				}
				last = &v
			}
			select {
			case <-ctx.Done():
				return
			case <-n.done:
				return
			case <-raftChanged:
			case <-configChanged:
			}
		}
	}
}

func equalViews(a, b *kv.MembershipView) bool {
	return a.Leader == b.Leader && a.Term == b.Term && a.Role == b.Role &&
		slices.EqualFunc(a.Members, b.Members, func(a, b kv.Member) bool {
			return a.ID == b.ID && a.Name == b.Name && a.Learner == b.Learner &&
				a.Zone == b.Zone && a.NeverVote == b.NeverVote && a.Demoted == b.Demoted &&
				slices.Equal(a.PeerAddrs, b.PeerAddrs) && slices.Equal(a.ClientAddrs, b.ClientAddrs)
		})
}
