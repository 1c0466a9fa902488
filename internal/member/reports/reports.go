// Package reports describes a member and its cluster: status, statistics, conditions, callers and
// events.
package reports

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/member/memlimit"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/internal/member/watch"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
)

// Host gives a [Reporter] access to the components of its member.
type Host struct {
	ID                       kv.MemberID
	Cluster                  kv.ClusterID
	Name, Zone, Dir, Version string
	Node                     string // the Kubernetes node of the member's pod, or ""
	OperatorManaged          bool
	ElectionTimeout          time.Duration
	Done                     <-chan struct{} // closed when the member has ended

	Machine   *machine.Machine
	Path      *writepath.Path
	Replica   *replica.Replica
	Transport *transport.Transport // nil without peers
	WAL       *wal.Log
	Memory    *memlimit.Monitor
	Events    *events.Events
	Counters  *stats.Counters
	Watches   *watch.Set
	Peers     peercall.Client

	Authorize func(context.Context, kv.Right) error
	// Conflict returns the result of the health check "cluster_conflict". This check detects a
	// second cluster with the same name and secret, but different data.
	Conflict func() kv.Condition
	// AddStats lets other components of the member add their data to the statistics. AddReport does
	// the same for the status report.
	AddStats  func(*kv.Stats)
	AddReport func(*kv.MemberReport)
}

// Reporter creates the status, statistics and health reports of a member. It changes no replicated
// state, and is safe for concurrent use.
type Reporter struct {
	host        Host
	history     stats.History
	failures    sync.Map // maps a member ID to a failure
	notices     sync.Map // maps a member ID to its latest Notice
	emptyStarts sync.Map // maps the ID of a member whose data is lost to an emptyStart
	failedJoin  atomic.Pointer[FailedJoin]

	// These fields supply data for the reports from outside the member. The API server or the
	// embedding program sets them.
	serverStats   atomic.Pointer[func() kv.ServerStats]
	serverCallers atomic.Pointer[func() []kv.CallerUsage]
	equalSettings atomic.Pointer[map[string]string]
}

// New returns the Reporter of a member. The caller must run the background loops
// [Reporter.SampleStats] and [Reporter.ReportStatus].
func New(h Host) *Reporter { return &Reporter{host: h} }

// ReportCallers sets the function that returns the usage statistics for each client of the API
// server.
func (rep *Reporter) ReportCallers(source func() []kv.CallerUsage) { rep.serverCallers.Store(&source) }

// ReportSettings adds s to this member's status reports. s contains the member's values for the
// settings that should be equal on all members.
func (rep *Reporter) ReportSettings(s map[string]string) { rep.equalSettings.Store(&s) }

// Status reads only local memory.
func (rep *Reporter) Status() kv.Status {
	s := rep.host.Machine.Status()
	r := rep.host.Replica.Status()
	s.Member = rep.host.ID
	s.Leader = kv.MemberID(r.Leader)
	s.Term = kv.Term(r.Term)
	s.Committed = max(kv.Index(r.Commit), s.Applied)
	s.Logged = max(kv.Index(r.LastIndex), s.Applied)
	s.Role = events.RoleOf(r.Role)
	awaitsFirstData := !rep.host.OperatorManaged && len(r.Voters) == 0 // the member has just joined
	if slices.Contains(r.Learners, uint64(rep.host.ID)) || awaitsFirstData {
		s.Role = kv.LearnerRole
	}
	s.Version = rep.host.Version
	isStalledFollower := r.DiskStalled && r.Role != replica.Leader
	s.Blocked = r.Paused || isStalledFollower || r.LeftBehind
	return s
}

// Name returns the member's name.
func (rep *Reporter) Name() string { return rep.host.Name }

// Identity returns the cluster ID, the member ID and the term for the header of responses.
func (rep *Reporter) Identity() (kv.ClusterID, kv.MemberID, kv.Term) {
	return rep.host.Machine.Cluster(), rep.host.ID, kv.Term(rep.host.Replica.Term())
}
