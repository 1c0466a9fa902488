package doctor

import (
	"cmp"
	"math"
	"slices"
	"strings"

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
	large_reads client_errors failed_requests abandoned_requests stray_requests`)

const (
	absence     = "unresponsive member_fault member_down no_report behind learner link slow_link client_port gossip_port"
	slowStorage = "member_fault behind learner disk_latency disk_low history"
	instability = "leader elections slow_requests failed_requests abandoned_requests"
)

// effects maps each kind of problem to the other kinds that it can cause, either on the same member
// or anywhere in the cluster.
var effects = map[string]struct{ member, cluster string }{
	"cluster_conflict":    {cluster: instability + " no_majority member_down voters"},
	"other_secret":        {member: absence, cluster: instability},
	"address_taken":       {member: absence + " peer_port other_secret", cluster: instability + " link no_majority"},
	"address":             {cluster: instability + " no_majority"},
	"no_majority":         {cluster: instability + " member_down link no_report learner behind"},
	"certificate_expired": {member: absence, cluster: instability},
	"member_failed":       {member: absence, cluster: instability},
	"descriptors":         {member: absence, cluster: instability},
	"peer_port":           {member: absence, cluster: instability + " link"},
	"unresponsive":        {member: absence, cluster: instability},
	"member_fault":        {member: absence, cluster: instability},
	"member_down":         {member: absence, cluster: instability},
	"crash":               {member: absence, cluster: instability},
	"pause":               {member: absence + " cpu disk_latency", cluster: instability},
	"cpu":                 {member: "slow_link disk_latency behind no_report", cluster: instability},
	"slow_link":           {member: "member_fault behind no_report", cluster: instability},
	"disk_space":          {member: slowStorage},
	"disk_writes":         {member: slowStorage + " no_report", cluster: instability},
	"disk_latency":        {member: "behind", cluster: "slow_requests abandoned_requests"},
	"memory":              {member: "member_fault behind learner copy"},
	"healed":              {member: "empty_start"},
	"slow_requests":       {cluster: "abandoned_requests"},
	"disk_low":            {member: "history"},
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
	// Only an earlier finding can become a cause, so what is over never explains what goes on.
	slices.SortStableFunc(merged, func(a, b kv.Finding) int { return cmp.Compare(rank(a), rank(b)) })
	var groups [][]kv.Finding // each begins with its cause
	for _, f := range merged {
		explainsIt := func(cause kv.Finding) bool { return mayCause(cause, f) && coincide(cause, f, periods) }
		i := slices.IndexFunc(groups, func(group []kv.Finding) bool { return slices.ContainsFunc(group, explainsIt) })
		if i < 0 {
			groups = append(groups, []kv.Finding{f})
			continue
		}
		f.Symptom = true
		groups[i] = append(groups[i], f)
	}
	return append([]kv.Finding{}, slices.Concat(groups...)...) // never null in JSON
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
	switch {
	case f.Ended != 0:
		return over
	case f.Severity == kv.SeverityInfo:
		return informative
	case !isMeasured || isSingleCrash || isOldRepair:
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
