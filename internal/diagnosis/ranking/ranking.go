// Package ranking orders findings, and puts each symptom below its cause. It uses neither a clock
// nor I/O.
package ranking

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/kv"
)

// period is an interval of time. Its ends are in milliseconds since 1970.
type period struct{ from, to int64 }

// Rank merges all findings about the same problem into one. The most urgent problem comes first,
// followed by those that it may have caused. measured contains the recorded problems that the
// latest measurement of a member has found. now is in milliseconds since 1970.
func Rank(all []kv.Finding, measured map[kinds.ID]bool, now int64) []kv.Finding {
	foundNow := map[kinds.ID]bool{}
	periods := map[kinds.ID][]period{}
	for _, f := range all {
		id := diagnosis.IDOf(f)
		if f.Began != 0 {
			periods[id] = append(periods[id], period{from: f.Began, to: f.Began + f.Millis})
		} else {
			foundNow[id] = true
		}
	}
	merged := kv.MergeFindings(all)
	for i := range merged {
		f := &merged[i]
		id := diagnosis.IDOf(*f)
		periods[id] = join(periods[id])
		f.Count = len(periods[id])
		f.Millis = 0
		if !kinds.Has(f.Kind, kinds.Event) {
			for _, p := range periods[id] {
				f.Millis += p.to - p.from
			}
		}
	}
	rank := func(f kv.Finding) urgency {
		return urgencyOf(f, measured[diagnosis.IDOf(f)] || foundNow[diagnosis.IDOf(f)])
	}
	slices.SortStableFunc(merged, func(a, b kv.Finding) int { return cmp.Compare(rank(a), rank(b)) })
	g := grouping{waiting: merged, periods: periods, urgency: rank, now: now}
	for len(g.waiting) > 0 {
		g.place(0)
	}
	for _, group := range g.groups {
		explainLostMajority(group)
	}
	return slices.Concat(g.groups...)
}

// grouping puts findings below their causes.
type grouping struct {
	waiting []kv.Finding   // the most urgent first
	groups  [][]kv.Finding // each begins with its cause
	periods map[kinds.ID][]period
	urgency func(kv.Finding) urgency
	now     int64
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
	if effect.Kind == kinds.SlowLink && effect.Ended != 0 { // the member is back, so its link says more
		return false
	}
	// A symptom shows no advice, so a warning about something else must not hide a critical one.
	if effect.Severity == kv.SeverityCritical && cause.Severity != kv.SeverityCritical && cause.Subject != effect.Subject {
		return false
	}
	return g.urgency(cause) == g.urgency(effect) && g.explains(cause, effect) && !mayCause(effect, cause)
}

func (g *grouping) explains(cause, effect kv.Finding) bool {
	return mayCause(cause, effect) && g.coincide(cause, effect)
}

// groupOf returns the index of the first group that explains f, or -1.
func (g *grouping) groupOf(f kv.Finding) int {
	return slices.IndexFunc(g.groups, func(group []kv.Finding) bool {
		// A symptom shows no advice, so a mere warning must not hide a lost member.
		if f.Kind == kinds.MemberDown && group[0].Severity == kv.SeverityWarning {
			return false
		}
		// An info is not shown by default, so it must not be the cause of what is shown.
		if group[0].Severity == kv.SeverityInfo && f.Severity != kv.SeverityInfo {
			return false
		}
		return slices.ContainsFunc(group, func(cause kv.Finding) bool { return g.explains(cause, f) })
	})
}

// explainLostMajority adds the evidence that a missing member runs. The lost majority stays first,
// because the repair of one link may not restore it.
func explainLostMajority(group []kv.Finding) {
	i := slices.IndexFunc(group, func(f kv.Finding) bool {
		isBlocked := f.Kind == kinds.PeerPort || f.Kind == kinds.Link
		return isBlocked && f.Subject != "" && f.Ended == 0
	})
	if head := &group[0]; head.Kind == kinds.NoMajority && i > 0 {
		diagnosis.AddEvidence(head, "%s", group[i].Problem)
		diagnosis.Advise(head, group[i].Next, group[i].Command)
	}
}

// urgency orders findings before their severity does, so that the first one is the one to act on.
type urgency int

const (
	ongoing  urgency = iota
	justOver         // see [diagnosis.Linger]
	informative
	over
	informativeOver
)

func urgencyOf(f kv.Finding, isMeasured bool) urgency {
	isSingleCrash := f.Kind == kinds.Crash && f.Count <= 1 // the member runs again
	isOldRepair := f.Kind == kinds.Healed && f.Millis > (15*time.Minute).Milliseconds()
	isOldJob := f.Kind == kinds.Queue && f.Millis > (3*time.Minute).Milliseconds() // a dead letter can stay for weeks
	switch {
	case f.Ended != 0 && f.Severity == kv.SeverityInfo:
		return informativeOver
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
	k := kinds.Of(cause.Kind)
	return slices.Contains(k.InCluster, effect.Kind) || cause.Subject == effect.Subject && slices.Contains(k.OnMember, effect.Kind)
}

// coincide reports whether one problem was present whenever another one occurred, and so could be
// its cause.
func (g *grouping) coincide(cause, effect kv.Finding) bool {
	// A problem and its cause may be reported up to this many milliseconds apart. A crash, for
	// example, is reported only after the restart.
	tolerance := diagnosis.Linger.Milliseconds()
	causes := slices.Clone(g.periods[diagnosis.IDOf(cause)])
	if cause.Ended == 0 {
		causes = append(causes, period{from: g.now, to: math.MaxInt64 - tolerance})
	}
	for _, e := range g.periods[diagnosis.IDOf(effect)] {
		if !slices.ContainsFunc(causes, func(c period) bool { return c.from-tolerance <= e.to && e.from <= c.to+tolerance }) {
			return false
		}
	}
	return true
}
