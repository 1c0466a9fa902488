package doctor

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/kv"
)

// problem is a map key that groups the [kv.Finding] values about the same problem.
type problem struct{ kind, subject string }

func problemOf(f kv.Finding) problem { return problem{kind: f.Kind, subject: shorten(f.Subject)} }

// period is an interval of time. Its ends are in milliseconds since 1970.
type period struct{ from, to int64 }

// occurrences lists the kinds of problems that are single events, such as a crash. 'concord doctor'
// must not show a duration for them.
var occurrences = strings.Fields(`crash panic stranger pause empty_start elections slow_requests refusals throttled token_expired
	large_reads client_errors failed_requests abandoned_requests stray_requests deletion expired_leases cut_streams`)

const (
	absence     = "unresponsive member_fault member_down no_report behind learner link slow_link client_port gossip_port"
	slowStorage = "member_fault behind learner disk_latency disk_low history"
	instability = "leader elections slow_requests failed_requests abandoned_requests"
)

// effects maps each kind of problem to the other kinds that it can cause, either on the same member
// or anywhere in the cluster.
var effects = map[string]struct{ member, cluster string }{
	"cluster_conflict":    {cluster: instability + " no_majority member_down voters"},
	"other_secret":        {member: absence + " peer_port", cluster: instability},
	"address_taken":       {member: absence + " peer_port other_secret", cluster: instability + " link no_majority"},
	"address":             {member: absence + " peer_port", cluster: instability + " no_majority"},
	"no_majority":         {cluster: instability + " member_down peer_port link no_report learner behind"},
	"certificate_expired": {member: absence + " peer_port", cluster: instability},
	"member_failed":       {member: absence, cluster: instability},
	"descriptors":         {member: absence + " peer_port disk_space disk_writes", cluster: instability},
	"peer_port":           {member: absence, cluster: instability + " link no_report"},
	"unresponsive":        {member: absence, cluster: instability},
	"member_fault":        {member: absence, cluster: instability},
	"member_down":         {member: absence, cluster: instability},
	"crash":               {member: absence, cluster: instability},
	"pause":               {member: absence + " cpu disk_latency", cluster: instability},
	"cpu":                 {member: "member_fault slow_link disk_latency behind no_report", cluster: instability},
	"slow_link":           {member: "member_fault behind no_report", cluster: instability},
	"disk_space":          {member: slowStorage},
	"disk_writes":         {member: slowStorage + " no_report", cluster: instability},
	"disk_latency":        {member: "member_fault behind", cluster: instability},
	"memory":              {member: "member_fault behind learner copy"},
	"system_limit":        {member: "peer_port member_fault slow_link no_report behind client_port gossip_port"},
	"healed":              {member: "empty_start"},
	"slow_requests":       {cluster: "abandoned_requests"},
	"disk_low":            {member: "history"},
	"restarts":            {cluster: instability},
	"large_reads":         {cluster: "slow_requests abandoned_requests"},
	"join":                {cluster: "voters"},
}

// summarize merges all findings about the same problem into one. The most urgent problem comes
// first, followed by those that it may have caused. measured contains the recorded problems that
// the latest measurement of a member has found.
func summarize(all []kv.Finding, measured map[problem]bool) []kv.Finding {
	foundNow := map[problem]bool{}
	periods := map[problem][]period{}
	for _, f := range all {
		if f.Began != 0 {
			periods[problemOf(f)] = append(periods[problemOf(f)], period{from: f.Began, to: f.Began + f.Millis})
		} else {
			foundNow[problemOf(f)] = true
		}
	}
	merged := kv.MergeFindings(all)
	for i := range merged {
		f := &merged[i]
		id := problemOf(*f)
		periods[id] = join(periods[id])
		f.Count = len(periods[id])
		// Recompute f.Millis as the total duration of all occurrences of the problem.
		f.Millis = 0
		if !slices.Contains(occurrences, f.Kind) {
			for _, p := range periods[id] {
				f.Millis += p.to - p.from
			}
		}
	}
	rank := func(f kv.Finding) urgency { return urgencyOf(f, measured[problemOf(f)] || foundNow[problemOf(f)]) }
	slices.SortStableFunc(merged, func(a, b kv.Finding) int { return cmp.Compare(rank(a), rank(b)) })
	g := grouping{waiting: merged, periods: periods, urgency: rank}
	for len(g.waiting) > 0 {
		g.place(0)
	}
	for _, group := range g.groups {
		explainLostMajority(group)
	}
	return append([]kv.Finding{}, slices.Concat(g.groups...)...) // never null in JSON
}

// grouping puts findings below their causes.
type grouping struct {
	waiting []kv.Finding   // the most urgent first
	groups  [][]kv.Finding // each begins with its cause
	periods map[problem][]period
	urgency func(kv.Finding) urgency
}

// place moves a waiting finding into a group. If its cause is less severe and therefore still
// waits, the cause goes first.
func (g *grouping) place(index int) {
	f := g.waiting[index]
	g.waiting = slices.Delete(g.waiting, index, index+1)
	cause := slices.IndexFunc(g.waiting, func(other kv.Finding) bool { return g.overtakes(other, f) })
	if cause >= 0 && g.groupOf(f) < 0 {
		g.place(cause)
	}
	i := g.groupOf(f)
	if i < 0 {
		g.groups = append(g.groups, []kv.Finding{f})
		return
	}
	f.Symptom = true
	g.groups[i] = append(g.groups[i], f)
}

// overtakes reports whether cause must precede an effect that was sorted before it. It must be as
// urgent, so that what is over never explains what goes on.
func (g *grouping) overtakes(cause, effect kv.Finding) bool {
	if effect.Kind == "slow_link" && effect.Ended != 0 { // the member is back, so its link says more
		return false
	}
	// A symptom shows no advice, so a warning about something else must not hide a critical one.
	if effect.Severity == kv.SeverityCritical && cause.Severity != kv.SeverityCritical && cause.Subject != effect.Subject {
		return false
	}
	return g.urgency(cause) == g.urgency(effect) && g.explains(cause, effect) && !mayCause(effect, cause)
}

func (g *grouping) explains(cause, effect kv.Finding) bool {
	return mayCause(cause, effect) && coincide(cause, effect, g.periods)
}

// groupOf returns the index of the first group that explains f, or -1.
func (g *grouping) groupOf(f kv.Finding) int {
	return slices.IndexFunc(g.groups, func(group []kv.Finding) bool {
		// A symptom shows no advice, so a mere warning must not hide a lost member.
		if f.Kind == "member_down" && group[0].Severity == kv.SeverityWarning {
			return false
		}
		return slices.ContainsFunc(group, func(cause kv.Finding) bool { return g.explains(cause, f) })
	})
}

// explainLostMajority adds the evidence that a missing member runs. The lost majority stays first,
// because the repair of one link may not restore it.
func explainLostMajority(group []kv.Finding) {
	i := slices.IndexFunc(group, func(f kv.Finding) bool {
		isBlocked := f.Kind == "peer_port" || f.Kind == "link"
		return isBlocked && f.Subject != "" && f.Ended == 0
	})
	if head := &group[0]; head.Kind == "no_majority" && i > 0 {
		head.Problem += "; " + group[i].Problem
		head.Next = group[i].Next + "; if the majority is still missing: " + head.Next
	}
}

// urgency orders findings before their severity does, so that the first one is the one to act on.
type urgency int

const (
	ongoing  urgency = iota
	justOver         // see [wiring.Linger]
	informative
	over
)

func urgencyOf(f kv.Finding, isMeasured bool) urgency {
	isSingleCrash := f.Kind == "crash" && f.Count <= 1 // the member runs again
	isOldRepair := f.Kind == "healed" && f.Millis > untilNoticed.Milliseconds()
	isOldJob := f.Kind == "queue" && f.Millis > (3*time.Minute).Milliseconds() // a dead letter can stay for weeks
	switch {
	case f.Ended != 0:
		return over
	case f.Severity == kv.SeverityInfo:
		return informative
	case !isMeasured || isSingleCrash || isOldRepair || isOldJob:
		return justOver
	}
	return ongoing
}

// join merges overlapping time periods. Periods overlap when several members have recorded the same
// problem.
func join(periods []period) (joined []period) {
	slices.SortFunc(periods, func(a, b period) int { return cmp.Compare(a.from, b.from) })
	for _, p := range periods {
		if last := len(joined) - 1; last >= 0 && p.from <= joined[last].to {
			joined[last].to = max(joined[last].to, p.to)
		} else {
			joined = append(joined, p)
		}
	}
	return joined
}

func mayCause(cause, effect kv.Finding) bool {
	// A setting that differs between the members explains each problem whose advice names it.
	if cause.Kind == "settings" && strings.HasPrefix(cause.Problem, "the setting ") {
		return strings.Contains(cause.Subject, "-") && strings.Contains(effect.Next, cause.Subject)
	}
	kinds := effects[cause.Kind].cluster
	if cause.Subject == effect.Subject {
		kinds += " " + effects[cause.Kind].member
	}
	return slices.Contains(strings.Fields(kinds), effect.Kind)
}

// coincide reports whether one problem was present whenever another one occurred, and so could be
// its cause.
func coincide(cause, effect kv.Finding, periods map[problem][]period) bool {
	// A problem and its cause may be reported up to this many milliseconds apart. A crash, for
	// example, is reported only after the restart.
	tolerance := wiring.Linger.Milliseconds()
	causes := slices.Clone(periods[problemOf(cause)])
	if cause.Ended == 0 {
		causes = append(causes, period{from: now(), to: math.MaxInt64 - tolerance})
	}
	for _, e := range periods[problemOf(effect)] {
		if !slices.ContainsFunc(causes, func(c period) bool { return c.from-tolerance <= e.to && e.from <= c.to+tolerance }) {
			return false
		}
	}
	return true
}
