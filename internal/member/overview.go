package member

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/kv"
)

var _ kv.ClusterAdmin = (*Node)(nil)

type memberStatus struct {
	Report  kv.MemberReport      `json:"report"`
	Commits []stats.CommitSample `json:"marks"`
}

func (n *Node) memberStatus() *memberStatus {
	now := time.Now()
	writes := n.history.RecentWrites(&n.counters.LogWrites, stats.LastMinute)
	r := kv.MemberReport{
		Status: n.Status(), UpTime: n.history.Uptime(now), LogWrite: writes.Quantile(0.99),
		Resident: stats.ResidentMemory(), DiskFree: stats.DiskFree(n.cfg.Dir),
		DiskFull: n.wal.DiskFull(), DiskStalled: n.replica.Status().DiskStalled,
		Processor: stats.CPUTime(), Figures: n.Figures(), Served: n.loadServerStats(),
		Backups: n.Backups.Report(),
	}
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
	return &memberStatus{Report: r, Commits: n.history.Commits(now)}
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
	members := n.machine.Members()
	results := make([]statusResult, len(members))
	var group sync.WaitGroup
	for i, m := range members {
		if m.ID == n.id {
			results[i].status = n.memberStatus()
			continue
		}
		group.Go(func() {
			response, err := callMember(ctx, n, m, statusRequest{true}, func(r *statusResponse) kv.MemberID {
				if r.Status == nil {
					return 0
				}
				return r.Status.Report.Member
			})
			if results[i].err = err; err == nil {
				results[i].status = response.Status
			}
		})
	}
	group.Wait()
	if err := ctx.Err(); err != nil {
		return kv.Overview{}, err
	}
	o := newOverview(members, results)
	o.Cluster, o.Asked, o.Alarms = n.machine.Cluster(), n.id, n.Alarms()
	return o, nil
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
	for i, m := range members {
		view := kv.MemberOverview{Member: m}
		if leader != nil {
			view.Connected = m.ID == o.Leader
			if p := peerReport(leader, m.ID); p != nil {
				view.Connected, view.RoundTrip = p.Connected, p.RoundTrip
			}
		}
		if s := byID[m.ID]; s != nil {
			view.Report = &s.Report
			if leader != nil && leader.Report.Committed > s.Report.Applied && m.ID != o.Leader {
				view.Lag = leader.Report.Committed - s.Report.Applied
				view.Behind = stats.Delay(leader.Commits, s.Report.Applied)
			}
		} else {
			view.Err = fmt.Sprint(results[i].err)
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
				slices.Equal(a.PeerAddrs, b.PeerAddrs) && slices.Equal(a.ClientAddrs, b.ClientAddrs)
		})
}
