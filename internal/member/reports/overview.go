package reports

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/member/peertls"
	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/kv"
)

// StatusRequest asks another member for its report.
type StatusRequest struct {
	Status bool `json:"figures"`
}

// StatusResponse is the response to a [StatusRequest].
type StatusResponse struct {
	Status *memberStatus `json:"figures,omitempty"`
}

// ServeStatus responds to another member.
func (rep *Reporter) ServeStatus(context.Context, StatusRequest) (StatusResponse, error) {
	if rep.host.Replica.Stopped() {
		return StatusResponse{}, kv.ErrClosed
	}
	return StatusResponse{Status: rep.memberStatus()}, nil
}

// ReportOf returns the report of a member, or nil if it does not respond.
func (rep *Reporter) ReportOf(ctx context.Context, m kv.Member) *kv.MemberReport {
	if s := rep.requestStatus(ctx, m).status; s != nil {
		return &s.Report
	}
	return nil
}

type memberStatus struct {
	// Now is the member's wall-clock time, in milliseconds since 1970.
	Now int64 `json:"now,omitempty"`
	// Fault describes a stalled disk or a missing data directory, as reported by the member itself.
	// The cluster overview shows this text only if there is no health report from a leader.
	Fault   string               `json:"fault,omitempty"`
	Report  kv.MemberReport      `json:"report"`
	Commits []stats.CommitSample `json:"marks"`
	Members []kv.Member          `json:"members,omitempty"`
	// Only a leader sets Acknowledging and Verdict. Acknowledging lists the leader and the healthy
	// members. Members of 0.8.0 take a leader without it for one that does not work.
	Acknowledging []kv.MemberID `json:"acknowledging,omitempty"`
	Verdict       *verdict      `json:"verdict,omitempty"`
	// Failures maps each other member that has stopped with an error to the text of that error.
	Failures map[kv.MemberID]string `json:"failures,omitempty"`
	// WithoutData lists the members that have lost their data: they have asked to join again with
	// an empty data directory.
	WithoutData []kv.MemberID `json:"without_data,omitempty"`
	Notices     []Notice      `json:"notices,omitempty"`
	// Node is [Host.Node].
	Node string `json:"node,omitempty"`
}

// leads reports whether the status s comes from a working leader. s can be nil.
func (s *memberStatus) leads() bool {
	return s != nil && s.Report.Role == kv.LeaderRole && s.Verdict != nil
}

func (rep *Reporter) memberStatus() *memberStatus {
	now := time.Now()
	writes := rep.history.RecentWrites(&rep.host.Counters.LogWrites, stats.LastMinute)
	r := kv.MemberReport{
		Status: rep.Status(), Zone: rep.host.Zone, UpTime: rep.history.Uptime(now), LogWrite: writes.Quantile(0.99),
		Resident: stats.ResidentMemory(), DiskFree: stats.DiskFree(rep.host.Dir),
		DiskFull:    rep.host.WAL.DiskFull(),
		DiskStalled: rep.host.Replica.Status().DiskStalled && rep.host.Replica.Fault() != replica.FaultNoDirectory,
		Processor:   stats.CPUTime(), Figures: rep.Figures(), Served: rep.ServerStats(), Copy: rep.CopyProgress(),
	}
	r.Figures.Quotas = nil
	if settings := rep.equalSettings.Load(); settings != nil {
		r.Settings = *settings
	}
	for _, c := range rep.Conditions() {
		if c.Reason != "" {
			r.Wrong = append(r.Wrong, c)
		}
	}
	rep.host.AddReport(&r)
	r.MemoryLimit, r.MemoryUsed, r.MemoryFull = rep.memoryUsage()
	if rep.host.Transport != nil {
		for _, p := range rep.host.Transport.Peers() {
			r.Peers = append(r.Peers, kv.PeerReport{Member: kv.MemberID(p.ID), Connected: p.Connected, RoundTrip: p.RoundTrip, Silent: p.Silent})
		}
	}
	if index := rep.host.Replica.Status().LostIndex; index != 0 {
		r.Wrong = append(r.Wrong, kv.Condition{
			Name: "lost_writes", Reason: fmt.Sprintf("acknowledged writes were lost: it has committed entry %d, which the leader lacks", index),
			Next: "another voter has probably returned to an old copy of its disk; keep the data directory of this member, which has these writes",
		})
	}
	s := &memberStatus{
		Now:    now.UnixMilli(),
		Report: r, Commits: rep.history.Commits(now), Members: rep.host.Machine.Members(), Verdict: rep.verdict(), Failures: rep.knownFailures(),
		WithoutData: rep.withoutData(), Notices: rep.currentNotices(), Node: rep.host.Node,
	}
	if fault := rep.host.Replica.Fault(); fault == replica.FaultNoDirectory || fault == replica.FaultStalled {
		s.Fault = fault.String()
	}
	if s.Verdict != nil {
		for _, m := range s.Members {
			if m.ID == rep.host.ID || s.Verdict.works(m.ID) {
				s.Acknowledging = append(s.Acknowledging, m.ID)
			}
		}
	}
	return s
}

type statusResult struct {
	status *memberStatus
	err    error
	clock  *time.Duration // how far the clock of the member is ahead of the local one; nil if that is unknown
}

// Overview requests the status of all members. It also works without a leader.
func (rep *Reporter) Overview(ctx context.Context) (kv.Overview, error) {
	if err := rep.host.Authorize(ctx, kv.AnyUser); err != nil {
		return kv.Overview{}, err
	}
	select {
	case <-rep.host.Done:
		return kv.Overview{}, kv.ErrClosed
	default:
	}
	// Wait briefly for a linearizable read, which brings the local member list up to date. If the
	// read fails, for example without a quorum, continue with a list that may be outdated.
	wait := time.Second / 2
	if rep.hearsLeader() {
		wait = peercall.Unit(rep.host.ElectionTimeout) / 2
	}
	short, cancel := context.WithTimeout(ctx, wait)
	read := rep.host.Path.Barrier(short, kv.Strong) == nil
	cancel()
	if err := ctx.Err(); err != nil {
		return kv.Overview{}, err
	}
	members, results := rep.collectStatus(ctx)
	if err := ctx.Err(); err != nil {
		return kv.Overview{}, err
	}
	o := newOverview(members, results)
	o.Cluster = rep.host.Cluster
	o.Asked = rep.host.ID
	o.Alarms = rep.host.Machine.Alarms()
	if s := rep.host.Replica.Status(); o.Unconfirmed && !s.Stuck && rep.host.Replica.Fault() != replica.FaultNoDirectory {
		o.Commits = read || rep.hearsLeader()
	}
	return o, nil
}

// collectStatus requests the status of all members. It returns the newest member list that any of
// them knows, and the status of each member in that list.
func (rep *Reporter) collectStatus(ctx context.Context) (members []kv.Member, results []statusResult) {
	members = rep.host.Machine.Members()
	newest := rep.host.Machine.Status().Applied
	if len(members) == 0 && rep.host.Transport != nil { // the member has no data yet
		members = []kv.Member{{ID: rep.host.ID, Name: rep.host.Name, Learner: true}}
		for _, p := range rep.host.Transport.Peers() {
			members = append(members, kv.Member{ID: kv.MemberID(p.ID), PeerAddrs: []string{p.Addr}})
		}
	}
	results = make([]statusResult, len(members))
	request := func() {
		var group sync.WaitGroup
		for i, m := range members {
			if results[i] == (statusResult{}) {
				group.Go(func() { results[i] = rep.requestStatus(ctx, m) })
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
		s := r.status
		if s == nil || s.Report.Member == rep.host.ID {
			continue
		}
		if s.Report.Applied > newest && len(s.Members) > 0 {
			members = s.Members
			newest = s.Report.Applied
		}
	}
	results = make([]statusResult, len(members))
	for i, m := range members {
		results[i] = known[m.ID]
	}
	request()
	return members, results
}

func (rep *Reporter) requestStatus(ctx context.Context, m kv.Member) statusResult {
	if m.ID == rep.host.ID {
		return statusResult{status: rep.memberStatus(), clock: new(time.Duration)}
	}
	sent := time.Now()
	response, err := peercall.Member(ctx, rep.host.Peers, m, StatusRequest{Status: true}, func(r *StatusResponse) kv.MemberID {
		if r.Status == nil {
			return 0
		}
		return r.Status.Report.Member
	})
	if err != nil {
		return statusResult{err: err}
	}
	// Estimate the offset of the other member's clock. With equal clocks, its timestamp would lie
	// between the sending of the request and now. The offset is how far the timestamp lies outside
	// this interval.
	theirs := time.UnixMilli(response.Status.Now)
	return statusResult{status: response.Status, clock: new(max(0, time.Until(theirs)) + min(0, theirs.Sub(sent)))}
}

// IsSilent reports whether the member m hangs: a request to it gets neither a response nor an
// error.
func (rep *Reporter) IsSilent(ctx context.Context, m kv.Member) bool {
	return errors.Is(rep.requestStatus(ctx, m).err, peercall.ErrNoResponse)
}

func newOverview(members []kv.Member, results []statusResult) (o kv.Overview) {
	byID := map[kv.MemberID]*memberStatus{}
	for i, r := range results {
		if r.status == nil || r.err != nil {
			continue
		}
		byID[members[i].ID] = r.status
		s := &r.status.Report.Status
		mayNameLeader := s.Term == o.Term && o.Leader == 0
		if s.Term > o.Term || mayNameLeader {
			o.Term = s.Term
			o.Leader = s.Leader
		}
	}
	leader := byID[o.Leader]
	o.Unconfirmed = !leader.leads()
	if !o.Unconfirmed {
		o.Tolerance = &leader.Verdict.Tolerance
		o.Commits = leader.Verdict.Tolerance >= 0
	}
	for i, m := range members {
		view := kv.MemberOverview{Member: m, Clock: results[i].clock}
		if leader != nil {
			view.Connected = m.ID == o.Leader
			if p := peerReport(leader, m.ID); p != nil {
				view.Connected = p.Connected
				view.RoundTrip = p.RoundTrip
			}
		}
		if o.Tolerance != nil {
			view.Fault = leader.Verdict.Members[m.ID].Fault
			view.Unlinked = leader.Verdict.Members[m.ID].Unlinked
			view.Unacknowledged = !leader.Verdict.works(m.ID)
		}
		if s := byID[m.ID]; s != nil {
			view.Report = &s.Report
			if o.Tolerance == nil && s.Fault != "" {
				view.Fault = s.Fault
				view.Unacknowledged = true
			}
			view.LostData = s.Fault == replica.FaultNoDirectory.String()
			if leader != nil && leader.Report.Committed > s.Report.Applied && m.ID != o.Leader {
				view.Lag = leader.Report.Committed - s.Report.Applied
				view.Behind = stats.Delay(leader.Commits, s.Report.Applied)
			}
		} else {
			view.Err = fmt.Sprint(results[i].err)
			view.OtherSecret = errors.Is(results[i].err, peertls.ErrOtherSecret)
			view.Silent = silentFor(byID, m.ID)
			for _, s := range byID {
				view.Failure = max(view.Failure, s.Failures[m.ID])
				view.LostData = view.LostData || slices.Contains(s.WithoutData, m.ID)
			}
			if strings.Contains(view.Err, "is starting") && strings.HasPrefix(view.Failure, "cannot start: ") {
				view.Failure = "" // of an earlier or a second process, because the sender has no open peer port
			}
			addNotice(&view, results[i].err, byID)
		}
		o.Members = append(o.Members, view)
	}
	slices.SortFunc(o.Members, func(a, b kv.MemberOverview) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	addNodeFindings(o.Members, byID)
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

// silentFor returns the time since any member in byID last heard from the member with the given ID.
func silentFor(byID map[kv.MemberID]*memberStatus, id kv.MemberID) (shortest time.Duration) {
	known := false
	for _, s := range byID {
		p := peerReport(s, id)
		if p == nil {
			continue
		}
		if !known || p.Silent < shortest {
			shortest = p.Silent
			known = true
		}
	}
	return shortest
}
