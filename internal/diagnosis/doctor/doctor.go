// Package doctor detects the problems of a member, stores them with the times at which they
// occurred, and merges the stored problems of all members.
package doctor

import (
	"context"
	"log/slog"
	"maps"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/cluster/discovery"
	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/cause"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/diagnosis/released"
	"github.com/concord-kv/concord/internal/member/access"
	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/member/reports"
	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/internal/member/watch"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/sys/attempts"
	"github.com/concord-kv/concord/internal/sys/logqueue"
	"github.com/concord-kv/concord/internal/sys/panics"
	"github.com/concord-kv/concord/internal/sys/wakeup"
	"github.com/concord-kv/concord/kv"
)

// Host gives a [Doctor] access to the components of its member.
type Host struct {
	ID                           kv.MemberID
	Name, Dir, Version           string
	PeerAddr                     string // on which the member listens, or ""
	OperatorManaged, HasPeerList bool
	ElectionTimeout, SlowRequest time.Duration
	Machine                      *machine.Machine
	Transport                    *transport.Transport // can be nil
	Reports                      *reports.Reporter
	Access                       *access.Access
	Watches                      *watch.Set
	Events                       *events.Events
	Peers                        peercall.Client
	Log                          *slog.Logger
	Attempts                     *attempts.Tracker
	// Store reads keys without a permission check. Its reads are not reported to observers.
	Store kv.KV
	// GossipAddr returns "" for an unknown address.
	GossipAddr func(kv.MemberID) string
	// BrokenSources returns the sources of discovery that cannot be read.
	BrokenSources func() []discovery.Problem
	// Autopilot returns the explanation of its last decision. Only the leader has one.
	Autopilot func() []string
}

// Doctor implements [wiring.Doctor].
type Doctor struct {
	*Record
	Sampler
	host        Host
	removals    removals
	revocations revocations
	directory   atomic.Pointer[directory] // read once, because a response must not wait for the disk
	// probed contains, by peer, why new connections fail; see [Doctor.watchConnections].
	probed atomic.Pointer[map[uint64]error]
	// timerDelay is 0 unless the process lacks CPU time. It is then the longest recent delay of a
	// timer, in nanoseconds; see [starvation].
	timerDelay atomic.Int64

	mu      sync.Mutex
	current map[string][]kv.Finding // by examination
}

// interval is the time between two runs of each diagnostic check.
const interval = 2 * time.Second

// New returns the doctor of a member.
func New(h Host, r *Record) *Doctor {
	return &Doctor{Record: r, host: h, current: map[string][]kv.Finding{}}
}

func (d *Doctor) Attach(e diagnosis.Examinations) {
	d.server.Store(&e)
	if e.Log != nil {
		logqueue.Observe(e.Log, d.warnings.observe)
	}
}

func (d *Doctor) SlowAfter() time.Duration { return d.host.SlowRequest }

func (d *Doctor) ObserveActivity(a diagnosis.Activity) { d.host.Events.ObserveActivity(a) }

// Run repeats the diagnostic checks of the member until ctx ends. Each check has its own goroutine,
// because a hung disk or network connection can block a check.
func (d *Doctor) Run(ctx context.Context) error {
	dir := filepath.Join(d.host.Dir, datadir.DiagnosisDir)
	d.setMembers(d.host.Machine.Members())
	own := &ownExamination{Doctor: d, crashed: d.open(dir)}
	defer d.close(dir)
	d.setVersion(d.host.Version)
	var group sync.WaitGroup
	defer group.Wait()
	start := func(name string, check func()) { group.Go(func() { d.keepRunning(ctx, name, check) }) }
	start("directory", func() { d.directory.Store(inspectDirectory(d.host.Dir)) })
	start("pauses", func() { d.watchPauses(ctx) })
	start("timers", func() { d.watchTimers(ctx) })
	start("connections", func() { d.watchConnections(ctx) })
	cluster := lingering(d.clusterExamination(), d.idsOf)
	for name, examine := range map[string]func(context.Context) []kv.Finding{ // the order has no effect
		"own": own.run, "ports": d.portExamination(), "cluster": cluster, "data": d.dataExamination(),
		"machines": d.machineExamination(), "network": d.networkExamination(),
	} {
		start(name, func() {
			for {
				found := examine(ctx)
				if ctx.Err() == nil {
					d.publish(name, found)
				}
				if !sleep(ctx, interval) {
					return
				}
			}
		})
	}
	for sleep(ctx, interval/2) {
		members := d.host.Machine.Members()
		d.endRefusedJoin(members)
		d.setMembers(members)
		d.setPeerAddrs(d.host.ID, members)
		d.noteRemovals()
		d.revocations.observe(d.host.Machine.AuthTables(), d.host.Machine.Status().Time)
		d.save(dir)
	}
	return nil
}

// keepRunning runs a check until it returns. After a panic, it withdraws the findings of the check,
// and starts it again after a pause that keeps the log short.
func (d *Doctor) keepRunning(ctx context.Context, name string, check func()) {
	for d.guard(name, check) {
		d.publish(name, nil)
		if !sleep(ctx, time.Minute) {
			return
		}
	}
}

// guard logs a panic of a check, which then becomes a finding. Without it, a value that one check
// cannot handle would stop each leader in turn.
func (d *Doctor) guard(name string, check func()) (panicked bool) {
	defer func() {
		if value := recover(); value != nil {
			panics.StopUnlessHarmless(value)
			d.host.Log.Error("a diagnostic check panicked", "task", name, "panic", value, "stack", string(debug.Stack()))
			panicked = true
		}
	}()
	check()
	return false
}

func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-wakeup.After(d):
	}
	return ctx.Err() == nil
}

func (d *Doctor) publish(examination string, found []kv.Finding) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(found)+len(d.current[examination]) > 0 {
		d.current[examination] = found
		d.setCurrent(slices.Concat(slices.Collect(maps.Values(d.current))...))
	}
}

func (d *Doctor) found(examination string) []kv.Finding {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.current[examination]
}

// AddReport adds the detected problems with ports and certificates to the status report r.
func (d *Doctor) AddReport(r *kv.MemberReport) {
	r.Findings = slices.Clone(d.found("ports"))
	for _, f := range d.found("own") {
		if f.Kind == kinds.Certificate || f.Kind == kinds.CertificateExpired {
			r.Findings = append(r.Findings, f)
		}
	}
	if len(r.Findings) > 0 {
		r.Findings = released.Write(r.Findings)
	}
	d.explainSlowWrites(r, d.host.Reports.MedianLogWrite())
	d.explainDisk(r.Wrong, func() bool { return stats.LacksInodes(d.host.Dir) })
}

// explainDisk adds the measured cause to the conditions of a disk that cannot be written.
func (d *Doctor) explainDisk(wrong []kv.Condition, lacksInodes func() bool) {
	for i := range wrong {
		if c := &wrong[i]; c.Name == "disk_space" && lacksInodes() {
			c.Reason += ": it has no free inode"
			c.Next = inodeAdvice
		} else if c.Name == "disk_space" && strings.Contains(d.warnings.last(fullDiskRule).text, "quota exceeded") {
			c.Reason += ": a disk quota is exceeded"
			c.Next = "raise the quota of its user or directory, or free disk space"
		} else if last := d.warnings.last(unwritableRule); c.Name == "disk_writes" && c.Minor && last.text != "" {
			c.Reason += " (at " + last.at.UTC().Format(time.DateTime) + " UTC: " + last.text + ")"
			c.Next = "check the disk, the mount and the permissions of the data directory"
		}
	}
}

// explainSlowWrites warns about the CPU instead of the disk if a lack of CPU time makes the disk
// look slow. That is not the case if a typical log write takes far longer than the worst delay.
func (d *Doctor) explainSlowWrites(r *kv.MemberReport, medianWrite time.Duration) {
	if medianWrite > 2*time.Duration(d.timerDelay.Load()) {
		return
	}
	i := slices.IndexFunc(r.Wrong, func(c kv.Condition) bool { return c.Name == "disk_latency" })
	if cpu, lacks := d.lackOfCPU(); lacks && i >= 0 {
		r.Wrong[i] = cpu
	}
}

// streaks contains, for each problem, the number of consecutive measurements that have found it.
type streaks map[kinds.ID]int

// confirmed filters out short-lived problems. Pass it the problems that the latest measurement has
// found; see [kinds.Kind.Streak].
func (s *streaks) confirmed(found []kv.Finding) []kv.Finding {
	before := *s
	*s = streaks{}
	return slices.DeleteFunc(kv.MergeFindings(found), func(f kv.Finding) bool {
		id := diagnosis.IDOf(f)
		(*s)[id] = before[id] + 1
		return (*s)[id] < kinds.Of(f.Kind).Streak
	})
}

func (d *Doctor) leads() bool { return d.host.Reports.Status().Role == kv.LeaderRole }

// clusterExamination returns a check that looks for problems in the status reports of all members.
func (d *Doctor) clusterExamination() func(context.Context) []kv.Finding {
	var seen streaks
	last := time.Now()
	return func(ctx context.Context) []kv.Finding {
		// Only the leader examines the cluster. A follower that cannot reach other members could
		// itself be partitioned.
		if !d.leads() {
			seen = nil
			return nil
		}
		// While all members are healthy, ask them for their status reports less often.
		wasHealthyRecently := len(seen) == 0 && time.Since(last) < diagnosis.Linger/2
		if wasHealthyRecently && d.host.Reports.AllWork() {
			return nil
		}
		o, err := d.host.Reports.Overview(ctx)
		last = time.Now()
		if err != nil || !o.Commits {
			return nil
		}
		return seen.confirmed(d.findingsOf(&o))
	}
}

// idsOf returns the IDs of the members with a name. There are two during a replacement.
func (d *Doctor) idsOf(name string) (ids []kv.MemberID) {
	for _, m := range d.host.Machine.Members() {
		if m.Name == name {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// lingering wraps a diagnostic check, so that it keeps reporting a connection problem for a while
// ([diagnosis.Linger]). A single measurement can miss packet loss. The problem ends at once if its
// member is removed or replaced.
func lingering(examine func(context.Context) []kv.Finding, idsOf func(name string) []kv.MemberID) func(context.Context) []kv.Finding {
	type measurement struct {
		kv.Finding
		at  time.Time
		ids []kv.MemberID
	}
	var recent []measurement
	return func(ctx context.Context) []kv.Finding {
		found := examine(ctx)
		recent = slices.DeleteFunc(recent, func(m measurement) bool {
			isMeasured := slices.ContainsFunc(found, func(f kv.Finding) bool { return diagnosis.IDOf(f) == diagnosis.IDOf(m.Finding) })
			return isMeasured || !slices.Equal(m.ids, idsOf(m.Subject)) || time.Since(m.at) > diagnosis.Linger
		})
		all := slices.Clone(found)
		for _, m := range recent {
			m.Ended = m.at.UnixMilli()
			diagnosis.AddEvidence(&m.Finding, "not in the latest measurement")
			all = append(all, m.Finding)
		}
		for _, f := range found {
			stopped := f.Cause == cause.Refused || f.Cause == cause.Starting
			if !stopped && kinds.Has(f.Kind, kinds.Lingers) {
				recent = append(recent, measurement{Finding: f, at: time.Now(), ids: idsOf(f.Subject)})
			}
		}
		return all
	}
}

// dataExamination returns a check that looks for problems in the stored keys, and runs only on the
// leader. The check pauses between its runs, so that it uses about 0.5 % of one CPU core at most.
func (d *Doctor) dataExamination() func(context.Context) []kv.Finding {
	var next, changed, examined time.Time
	var revision kv.Revision
	return func(ctx context.Context) []kv.Finding {
		s := d.server.Load()
		began := time.Now()
		previous := d.found("data")
		current := d.host.Machine.Status().Revision
		if s == nil || !d.leads() {
			revision = 0
			return nil
		}
		// A wait becomes a finding without a change of the keys, but within a minute.
		isStillClean := current == revision && len(previous) == 0 && examined.Sub(changed) > time.Minute
		if began.Before(next) || isStillClean {
			return previous
		}
		found, err := s.Data(ctx, d.host.Store)
		next = began.Add(min(200*time.Since(began), 5*time.Minute))
		if err != nil {
			return previous
		}
		if current != revision {
			changed = began
		}
		revision, examined = current, began
		return found[:min(len(found), maxFindings)]
	}
}
