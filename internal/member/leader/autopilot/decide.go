package autopilot

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/kv"
)

// Action is a single membership change, which is made completely or not at all, or a leadership
// transfer.
type Action struct {
	// Promote lists the learners that become voters, and Demote the voters that become learners.
	// Remove lists the members that leave the cluster.
	Promote, Demote, Remove []kv.MemberID
	// Superseded is true if the members to remove have already rejoined under new IDs. It is false
	// if they are offline, and will rejoin when they return.
	Superseded bool
	// Urgent means that the cluster is about to lose its majority without this change.
	Urgent bool
	// Leader is the target of a leadership transfer, or 0. If it is set, the fields Promote, Demote
	// and Remove are empty.
	Leader kv.MemberID
	// Reason explains the change to operators.
	Reason string
}

// Decision is the result of [Decide].
type Decision struct {
	// Action is the next change. It is nil if no change is necessary or possible.
	Action *Action
	// Explanation tells operators what the next membership change will do, and why other changes
	// have to wait. It is empty if no change is necessary.
	Explanation []string
}

// Decide returns the next change that brings the cluster closer to the desired state. It uses the
// states of members that [View] defines.
//
// There is no change while the autopilot is off, while an earlier change is pending, or without a
// majority of the voters in contact. Otherwise Decide returns the action of the first rule that has
// one:
//
//  1. restoreVote: a learner with the name and address of a voter is that member after a loss of
//     its data. It replaces the voter when it has caught up and the voter is out of contact,
//     without a wait for DeadAfter.
//  2. handOver: a voter that has announced its stop or its leaving hands its vote to a learner that
//     has caught up.
//  3. reduceVoters: with more voters than TargetVoters, one or two lose their vote, so that an odd
//     number remains.
//  4. replaceDeadVoter: a learner that has caught up replaces a dead voter, which becomes a
//     learner. Without such a learner, the dead voter remains a voter. A learner with the name of a
//     silent voter replaces only that voter. A rejoin that is still incomplete causes no delay.
//  5. promoteLearners: with fewer voters than TargetVoters, one or two learners that have caught up
//     are promoted, so that the number of voters becomes odd.
//  6. moveVote: while all voters work, a steady learner takes the vote of a voter that should never
//     vote, or takes a vote to improve the placement in the zones.
//  7. removeDeadLearner: a dead learner is removed after RemoveAfter, or at once if a running
//     member has its name. Beyond maxDeadLearners, the one with the longest silence is removed.
//  8. moveLeader: the leadership moves to the leader zone, and away from a member that should never
//     vote.
//
// Decide skips an action after which the cluster would tolerate fewer failures, and explains this;
// see keepsFaultTolerance. The only exception is a step towards a lower target.
func Decide(v View) Decision {
	var d Decision
	c := newCluster(&v)
	switch {
	case v.ChangePending:
		d.explain("an earlier membership change is not complete")
		return d
	case !c.hasMajorityInContact():
		d.explain("only %d of %d voters respond: without a majority, no change is possible", c.respondingVoters, len(c.voters))
		return d
	}
	rules := [...]func(*Decision) *Action{
		c.restoreVote,
		c.handOver,
		c.reduceVoters,
		c.replaceDeadVoter,
		c.promoteLearners,
		c.moveVote,
		c.removeDeadLearner,
		c.moveLeader,
	}
	for _, rule := range rules {
		action := rule(&d)
		if action == nil {
			continue
		}
		if !c.keepsFaultTolerance(action) {
			d.explain("only %d of %d voters work, so this change waits: %s", c.workingVoters, len(c.voters), action.Reason)
			continue
		}
		d.Action = action
		d.Explanation = append([]string{action.Reason}, d.Explanation...)
		break
	}
	if !v.Enabled && len(d.Explanation) > 0 {
		d.Action = nil
		d.Explanation = append([]string{"the autopilot is off; if it were on:"}, d.Explanation...)
	}
	return d
}

func (d *Decision) explain(format string, args ...any) {
	d.Explanation = append(d.Explanation, fmt.Sprintf(format, args...))
}

// cluster extends a [View] with lists of its voters, learners, dead voters and so on. Its methods
// implement the autopilot's rules; see [Decide].
type cluster struct {
	*View
	voters, learners []*Member
	workingVoters    int
	respondingVoters int       // the number of voters in contact
	deadVoters       []*Member // longest silence first
	promotable       []*Member // learners that can replace any voter, smallest lag first
	// namesakes maps an unresponsive voter to a learner with the same name but another address.
	// That learner may replace only this voter.
	namesakes map[*Member]*Member // by voter
}

func newCluster(v *View) *cluster {
	c := &cluster{View: v, namesakes: map[*Member]*Member{}}
	for i := range v.Members {
		m := &v.Members[i]
		if m.Learner {
			c.learners = append(c.learners, m)
			continue
		}
		c.voters = append(c.voters, m)
		if v.inContact(m) {
			c.respondingVoters++
		}
		if v.works(m) {
			c.workingVoters++
		}
		if v.isDead(m) {
			c.deadVoters = append(c.deadVoters, m)
		}
	}
	for _, m := range c.learners {
		if !v.isCandidate(m) || !m.CaughtUp {
			continue
		}
		if c.oldIdentity(m) != nil { // only restoreVote promotes this learner
			continue
		}
		// Avoid two voters with the same name. A learner can have a voter's name if that voter's
		// machine has lost its data and rejoined from a new address.
		sameName := func(o *Member) bool { return o.Name != "" && o.Name == m.Name }
		silent := slices.IndexFunc(c.voters, func(o *Member) bool { return sameName(o) && !v.inContact(o) })
		switch {
		case silent >= 0:
			c.namesakes[c.voters[silent]] = m
		case !m.Steady && slices.ContainsFunc(c.voters, sameName):
			// Do not promote this learner yet. It has the same name as a voter, so it may be that
			// voter, rejoined under a new ID. A new leader needs time to notice that the old ID no
			// longer responds.
		default:
			c.promotable = append(c.promotable, m)
		}
	}
	slices.SortStableFunc(c.deadVoters, func(a, b *Member) int { return cmp.Compare(v.silence(b), v.silence(a)) })
	slices.SortStableFunc(c.promotable, func(a, b *Member) int { return cmp.Compare(a.Lag, b.Lag) })
	return c
}

func (c *cluster) hasMajorityInContact() bool { return c.respondingVoters >= quorum(len(c.voters)) }

// mayRemove reports whether a majority of the voters works. Otherwise the joint configuration may
// need a removed member.
func (c *cluster) mayRemove() bool { return c.workingVoters >= quorum(len(c.voters)) }

// inContact reports whether the leader has received a message from the member within
// ContactTimeout.
func (v *View) inContact(m *Member) bool { return m.ID == v.Self || m.SilentFor < v.ContactTimeout }

// outOfContact reports whether a member has been silent for at least 2*ContactTimeout.
//
// A member that has been silent for between one and two timeouts is neither inContact nor
// outOfContact, and causes no membership change.
func (v *View) outOfContact(m *Member) bool {
	return m.ID != v.Self && m.SilentFor >= 2*v.ContactTimeout
}

// works reports whether the member has no known [replica.Fault], and was in contact with the leader
// within one election timeout. This is stricter than the failure detector of package replica, which
// allows two election timeouts.
func (v *View) works(m *Member) bool { return v.inContact(m) && m.Fault == replica.NoFault }

// silence returns how long the member has been silent. It includes the time before this leader's
// election, because frequent elections or restarts would otherwise extend each wait forever.
func (v *View) silence(m *Member) time.Duration {
	// After an outage of the whole cluster, each member first gets time to connect.
	hadTimeToConnect := m.SilentFor >= v.steadyAfter() && v.outOfContact(m)
	if !hadTimeToConnect {
		return m.SilentFor
	}
	return max(m.SilentFor, m.AbsentFor)
}

// downFor returns how long the member has been down.
func (v *View) downFor(m *Member) time.Duration {
	switch {
	case m.ID == v.Self:
		return 0
	case m.Learner:
		// A learner counts as down only while it is silent. A learner that responds but reports a
		// fault does no harm, and may still be copying the data.
		return v.silence(m)
	}
	return max(v.silence(m), m.FailedFor)
}

// isDead reports whether the member has been down for at least v.DeadAfter, and also for at least
// 2*v.ContactTimeout.
func (v *View) isDead(m *Member) bool { return v.downFor(m) >= max(2*v.ContactTimeout, v.DeadAfter) }

// mayVote reports whether the member may become a voter. It may not if it runs with the option
// NeverVote, or if an operator has demoted it.
func mayVote(m *Member) bool { return !m.NeverVote && !m.Demoted }

func quorum(voters int) int { return voters/2 + 1 }

// oldIdentity returns the voter that this learner used to be before it lost its data and rejoined
// with a new ID, or nil.
func (c *cluster) oldIdentity(learner *Member) *Member {
	for _, m := range c.voters {
		if m.Name != "" && m.Name == learner.Name && shareAddr(m, learner) {
			return m
		}
	}
	return nil
}

func shareAddr(a, b *Member) bool {
	return slices.ContainsFunc(a.PeerAddrs, func(addr string) bool { return slices.Contains(b.PeerAddrs, addr) })
}

// isRejoining reports whether the voter has lost its data and come back under a new ID, as a
// reachable learner that may be promoted.
func (c *cluster) isRejoining(voter *Member) bool {
	return slices.ContainsFunc(c.learners, func(m *Member) bool { return c.isCandidate(m) && c.oldIdentity(m) == voter })
}

// isCandidate reports whether the learner can become a voter when it has caught up.
func (v *View) isCandidate(learner *Member) bool { return v.inContact(learner) && mayVote(learner) }

// canStay reports whether a replaced voter can stay in the cluster as a learner.
func (c *cluster) canStay(voter *Member) bool {
	// A voter without a name has never started.
	return voter.Name != "" && !slices.ContainsFunc(c.learners, func(m *Member) bool { return shareAddr(m, voter) })
}

// takeVote plans to demote the voter to a learner, and adds this step to the given Action. If a
// demotion is not possible, it plans to remove the voter.
func (c *cluster) takeVote(a *Action, voter *Member) {
	if c.canStay(voter) {
		a.Demote = append(a.Demote, voter.ID)
	} else {
		a.Remove = append(a.Remove, voter.ID)
	}
}

// restoreVote handles a voter that has lost its data and rejoined as a learner with a new ID. The
// returned action promotes the learner and removes the old voter.
func (c *cluster) restoreVote(d *Decision) (action *Action) {
	for _, m := range c.learners {
		old := c.oldIdentity(m)
		switch {
		case old == nil || !c.isCandidate(m):
		case !c.outOfContact(old):
			d.explain("%s is running, and another process has the same name and address: stop one of them, or change its name", label(old))
		case !m.CaughtUp:
			d.explain("%s has rejoined without its data, and gets its vote back when it has caught up: %s", label(m), formatLag(m))
		case action == nil:
			action = &Action{
				Promote: ids(m), Remove: ids(old), Superseded: true,
				Reason: fmt.Sprintf("%s has rejoined without its data and has caught up: %v takes the vote of %v", label(m), m.ID, old.ID),
			}
		}
	}
	return action
}

// reduceVoters demotes voters if there are more than TargetVoters.
func (c *cluster) reduceVoters(*Decision) *Action {
	n := len(c.voters)
	if n <= c.TargetVoters {
		return nil
	}
	action, remaining := &Action{}, c.voters
	var demoted []*Member
	// Demote one voter if their number is even, and two if it is odd, so that an odd number
	// remains. After such a small step, the remaining voters are usually still a majority of the
	// old configuration.
	for range 1 + n%2 {
		m := c.leastUseful(remaining, func(*Member) bool { return true })
		if m == nil {
			return nil
		}
		c.takeVote(action, m)
		demoted = append(demoted, m)
		remaining = without(remaining, m)
	}
	action.Reason = fmt.Sprintf("%s the vote, because the cluster has %d voters and needs %d",
		labels(demoted, "loses", "lose"), n, c.TargetVoters)
	return action
}

// replaceDeadVoter returns an action that replaces one dead voter by a learner.
func (c *cluster) replaceDeadVoter(d *Decision) *Action {
	for _, m := range c.voters {
		isDownButNotDead := c.downFor(m) >= 2*c.ContactTimeout && !c.isDead(m)
		if isDownButNotDead && !c.isRejoining(m) {
			d.explain("%s; after %s, a learner can replace it", formatSilence([]*Member{m}), kv.FormatDuration(c.DeadAfter))
		}
	}
	dead := c.deadVoters
	if len(dead) == 0 {
		return nil
	}
	spare := c.mostUseful(c.promotable, without(c.voters, dead...))
	if !c.mayRemove() && slices.ContainsFunc(dead, c.canStay) {
		// A removal has to wait, but a demotion can restore the working majority.
		dead = slices.DeleteFunc(slices.Clone(dead), func(m *Member) bool { return !c.canStay(m) })
	}
	if i := slices.IndexFunc(dead, func(m *Member) bool { return c.namesakes[m] != nil }); i >= 0 {
		// Replace a voter with a namesake first.
		spare = c.namesakes[dead[i]]
		dead = dead[i:]
	}
	if spare == nil {
		d.explain("%s, and there is no learner that has caught up and can replace it: restart it, or start another member",
			formatSilence(dead[:1]))
		return nil
	}
	action := &Action{Promote: ids(spare), Reason: fmt.Sprintf("%s: %s replaces it", formatSilence(dead[:1]), label(spare))}
	action.Superseded = c.isRejoining(dead[0])
	c.takeVote(action, dead[0])
	return action
}

// promoteLearners promotes one or two learners, so that the number of voters is odd.
func (c *cluster) promoteLearners(d *Decision) *Action {
	n := len(c.voters)
	if n >= c.TargetVoters {
		return nil
	}
	count := 1 + n%2
	if len(c.promotable) >= count {
		var promoted []*Member
		for range count {
			promoted = append(promoted, c.mostUseful(without(c.promotable, promoted...), slices.Concat(c.voters, promoted)))
		}
		reason := fmt.Sprintf("%s caught up: promoted, so that the cluster has %d of %d voters",
			labels(promoted, "has", "have"), n+count, c.TargetVoters)
		return &Action{Promote: ids(promoted...), Reason: reason}
	}
	for _, m := range c.learners {
		if c.isCandidate(m) && !m.CaughtUp && c.oldIdentity(m) == nil {
			d.explain("%s becomes a voter when it has caught up: %s", label(m), formatLag(m))
		}
	}
	if len(c.promotable) > 0 {
		d.explain("%s caught up, and will be promoted together with one more learner, "+
			"because an even number of voters does not tolerate more failures", labels(c.promotable, "has", "have"))
	} else {
		d.explain("the cluster has %d voters and needs %d: start another member%s", n, c.TargetVoters, c.demotedAdvice())
	}
	return nil
}

func (c *cluster) demotedAdvice() string {
	if i := slices.IndexFunc(c.learners, func(m *Member) bool { return m.Demoted && c.inContact(m) }); i >= 0 {
		return ", or promote " + label(c.learners[i])
	}
	return ""
}

// maxDeadLearners is the number of dead learners that may wait for RemoveAfter. Each deployment
// with new names leaves such learners, which would otherwise fill the member list.
const maxDeadLearners = 64

// removeDeadLearner returns an action that removes a dead learner, or nil.
func (c *cluster) removeDeadLearner(d *Decision) *Action {
	var dead, waiting []*Member
	for _, m := range c.learners {
		switch {
		case !c.outOfContact(m):
		case m.Name == "":
			d.explain("%s was added, but never started: start it at its address, or remove it", label(m))
		case !c.isDead(m):
		case slices.ContainsFunc(c.Members, func(o Member) bool { return o.Name == m.Name && c.inContact(&o) }):
			dead = append(dead, m)
		case m.Demoted:
			// Removing this learner could undo the operator's demotion: it could rejoin as a new
			// member and become a voter again.
			d.explain("%s; it remains a member, because an operator has demoted it", formatSilence([]*Member{m}))
		case c.silence(m) >= c.RemoveAfter:
			dead = append(dead, m)
		default:
			waiting = append(waiting, m)
			d.explain("%s; it is a learner, and is removed after %s", formatSilence([]*Member{m}), kv.FormatDuration(c.RemoveAfter))
		}
	}
	if len(dead) > 0 {
		return &Action{Remove: ids(dead[0]), Reason: formatSilence(dead[:1]) + " and is not a voter: removed"}
	}
	if len(waiting) <= maxDeadLearners {
		return nil
	}
	oldest := slices.MaxFunc(waiting, func(a, b *Member) int { return cmp.Compare(c.silence(a), c.silence(b)) })
	reason := fmt.Sprintf("%s, and more than %d learners are absent: removed", formatSilence([]*Member{oldest}), maxDeadLearners)
	return &Action{Remove: ids(oldest), Reason: reason}
}

// keepsFaultTolerance reports whether the cluster tolerates at least as many failures after the
// action as before. It also accepts a demotion that brings the number of voters closer to
// TargetVoters, if all voters of the new configuration are healthy. The joint configuration during
// the change needs no separate check. It needs a majority of both the old and the new voters, so it
// tolerates as many failures as the weaker of these two sets.
func (c *cluster) keepsFaultTolerance(a *Action) bool {
	// Count the voters, and the working voters, after the action.
	voters := len(c.voters)
	working := c.workingVoters
	for i := range c.Members {
		m := &c.Members[i]
		change := 0
		if slices.Contains(a.Promote, m.ID) {
			change++
		}
		removedOrDemoted := slices.Contains(a.Remove, m.ID) || slices.Contains(a.Demote, m.ID)
		if !m.Learner && removedOrDemoted {
			change--
		}
		voters += change
		if c.works(m) {
			working += change
		}
	}
	// Compute how many more voters can fail without a loss of the majority, before and after the
	// membership change.
	toleranceBefore := c.workingVoters - quorum(len(c.voters))
	toleranceAfter := working - quorum(voters)
	if len(a.Remove) > 0 && !c.mayRemove() {
		return false
	}
	demotesTowardsTarget := len(a.Demote) > 0 && voters >= c.TargetVoters
	if demotesTowardsTarget && working == voters {
		return true
	}
	return voters > 0 && toleranceAfter >= toleranceBefore
}

func without(members []*Member, omitted ...*Member) []*Member {
	return slices.DeleteFunc(slices.Clone(members), func(m *Member) bool { return slices.Contains(omitted, m) })
}

func ids(members ...*Member) (ids []kv.MemberID) {
	for _, m := range members {
		ids = append(ids, m.ID)
	}
	return ids
}

func label(m *Member) string {
	if m.Name == "" {
		return fmt.Sprintf("member %v", m.ID)
	}
	return fmt.Sprintf("%s (%v)", m.Name, m.ID)
}

// labels returns a text that names the members, followed by the singular or plural form of a verb.
// Examples: "a has", "a and b have".
func labels(members []*Member, singular, plural string) string {
	var all []string
	for _, m := range members {
		all = append(all, label(m))
	}
	if len(all) == 1 {
		return all[0] + " " + singular
	}
	return strings.Join(all[:len(all)-1], ", ") + " and " + all[len(all)-1] + " " + plural
}

// formatSilence returns a text such as "a and b have not responded for 5s". The duration is that of
// the last member. Sort the members by silence, longest first, so that the text is true for all
// of them.
func formatSilence(members []*Member) string {
	m := members[len(members)-1]
	if m.Fault != replica.NoFault && m.Fault != replica.FaultSilent {
		return fmt.Sprintf("%s not worked for %s (%s %v)",
			labels(members, "has", "have"), kv.FormatDuration(m.FailedFor.Truncate(time.Second)), m.Name, m.Fault)
	}
	return labels(members, "has", "have") + " not responded for " + kv.FormatDuration(max(m.SilentFor, m.AbsentFor).Truncate(time.Second))
}

func formatLag(m *Member) string {
	if m.Unfit != "" {
		return m.Unfit
	}
	if m.Lag == 0 {
		return "it has not responded yet"
	}
	return fmt.Sprintf("it lacks %d entries", m.Lag)
}
