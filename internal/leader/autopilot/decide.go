package autopilot

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/kv"
)

// View is the state of the cluster from the leader's point of view. It is the only
// input of [Decide].
type View struct {
	// Term is the current term. Self is the ID of the leader.
	Term kv.Term
	Self kv.MemberID
	// Enabled is true if the autopilot is on. If it is off, Decide returns no action.
	Enabled bool
	// TargetVoters is the desired number of voters, which is always an odd number.
	TargetVoters int
	// ContactTimeout is the time without a message after which a member is no longer in
	// contact with the leader. It is equal to the election timeout.
	ContactTimeout time.Duration
	// DeadAfter is the time without a message after which a member counts as dead.
	DeadAfter time.Duration
	// ChangePending means that an earlier membership change is still in progress.
	ChangePending bool
	Members       []Member
}

// Member is a member of the cluster.
type Member struct {
	kv.Member
	// SilentFor is the time since the leader last received a message from the member.
	// It does not include time before the leader's term. It is 0 for the leader itself.
	SilentFor time.Duration
	// CaughtUp means that the learner has received enough of the log to become a voter.
	CaughtUp bool
	// Lag is the number of committed entries that the member has not acknowledged.
	Lag uint64
	// Unfit is the reason why a learner cannot become a voter even with the whole log, or "". CaughtUp is then false.
	Unfit string
}

// Action is a single membership change, which is made completely or not at all.
type Action struct {
	// Promote lists the learners that become voters. Remove lists the members that leave the cluster.
	Promote, Remove []kv.MemberID
	// Reason explains the change to operators.
	Reason string
}

// Decision is the result of [Decide].
type Decision struct {
	// Action is the next change. It is nil if no change is necessary or possible.
	Action *Action
	// Explanation tells operators what the field Action will do, and why other membership changes
	// are not possible yet. It is empty if no change is necessary.
	Explanation []string
}

// Decide returns the next change that brings the cluster closer to the desired state.
// It follows these rules:
//
//   - Without a majority of voters in contact, there is no change. No change reduces
//     the number of failures that the cluster tolerates, also not while the
//     configuration is joint.
//   - A learner with the name and address of a voter is a member that has lost its
//     data. When it has caught up, it replaces its old identity immediately.
//   - Another learner replaces a voter only if the voter is dead.
//   - One or two learners are promoted at a time, up to the target, so that the number
//     of voters is odd.
//   - A dead voter without a replacement remains a voter. It is removed only if there
//     are more voters than the target, and their number is odd afterwards.
//   - Dead learners are removed.
func Decide(v View) Decision {
	var d Decision
	c := newCluster(&v)
	switch {
	case v.ChangePending:
		d.explain("an earlier membership change is not complete")
		return d
	case c.votersInContact < quorum(len(c.voters)):
		d.explain("only %d of %d voters respond: without a majority, no change is possible", c.votersInContact, len(c.voters))
		return d
	}
	rules := [...]func(*Decision) *Action{c.restoreVote, c.removeExtraVoters, c.replaceDeadVoter, c.promoteLearners, c.removeDeadLearner}
	for _, rule := range rules {
		if action := rule(&d); action != nil && c.keepsFaultTolerance(action) {
			d.Action = action
			d.Explanation = append([]string{action.Reason}, d.Explanation...)
			break
		}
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

type cluster struct {
	*View
	voters, learners []*Member
	votersInContact  int
	deadVoters       []*Member // longest silence first
	promotable       []*Member // learners that can replace any voter, smallest lag first
}

func newCluster(v *View) *cluster {
	c := &cluster{View: v}
	for i := range v.Members {
		m := &v.Members[i]
		if m.Learner {
			c.learners = append(c.learners, m)
			continue
		}
		c.voters = append(c.voters, m)
		if v.inContact(m) {
			c.votersInContact++
		}
		if v.isDead(m) {
			c.deadVoters = append(c.deadVoters, m)
		}
	}
	for _, m := range c.learners {
		if v.inContact(m) && m.CaughtUp && c.oldIdentity(m) == nil {
			c.promotable = append(c.promotable, m)
		}
	}
	slices.SortStableFunc(c.deadVoters, func(a, b *Member) int { return cmp.Compare(b.SilentFor, a.SilentFor) })
	slices.SortStableFunc(c.promotable, func(a, b *Member) int { return cmp.Compare(a.Lag, b.Lag) })
	return c
}

func (v *View) inContact(m *Member) bool { return m.ID == v.Self || m.SilentFor < v.ContactTimeout }

// outOfContact reports whether a member has sent no message for at least 2*ContactTimeout. The
// method inContact uses the shorter limit of one ContactTimeout. A member whose last message is
// between these two limits is in neither state, and causes no membership change.
func (v *View) outOfContact(m *Member) bool {
	return m.ID != v.Self && m.SilentFor >= 2*v.ContactTimeout
}

func (v *View) isDead(m *Member) bool { return v.outOfContact(m) && m.SilentFor >= v.DeadAfter }

func quorum(voters int) int { return voters/2 + 1 }

// oldIdentity returns the voter with the same name and address as the learner, or nil. The learner
// is then the same member, which has lost its data and rejoined with a new ID.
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

// isRejoining reports whether the voter has lost its data and rejoined as a learner with a new ID.
// Only learners that are in contact with the leader count.
func (c *cluster) isRejoining(voter *Member) bool {
	return slices.ContainsFunc(c.learners, func(m *Member) bool { return c.inContact(m) && c.oldIdentity(m) == voter })
}

// restoreVote handles a voter that has lost its data and rejoined as a learner with a new ID. The
// returned action promotes the learner and removes the old voter.
func (c *cluster) restoreVote(d *Decision) (action *Action) {
	for _, m := range c.learners {
		old := c.oldIdentity(m)
		switch {
		case old == nil || !c.inContact(m):
		case !c.outOfContact(old):
			d.explain("%s is running, and another process has the same name and address: stop one of them, or change its name", label(old))
		case !m.CaughtUp:
			d.explain("%s has rejoined without its data, and gets its vote back when it has caught up: %s", label(m), formatLag(m))
		case action == nil:
			action = &Action{
				Promote: ids(m), Remove: ids(old),
				Reason: fmt.Sprintf("%s has rejoined without its data and has caught up: %v takes the vote of %v", label(m), m.ID, old.ID),
			}
		}
	}
	return action
}

// removeExtraVoters removes dead voters while there are more voters than TargetVoters.
func (c *cluster) removeExtraVoters(*Decision) *Action {
	n := len(c.voters)
	count := min(len(c.deadVoters), n-c.TargetVoters)
	if count > 0 && (n-count)%2 == 0 {
		count--
	}
	if count <= 0 {
		return nil
	}
	removed := c.deadVoters[:count]
	reason := fmt.Sprintf("%s: removed, because the cluster has %d voters and needs %d", formatSilence(removed), n, c.TargetVoters)
	return &Action{Remove: ids(removed...), Reason: reason}
}

func (c *cluster) replaceDeadVoter(d *Decision) *Action {
	for _, m := range c.voters {
		if c.outOfContact(m) && !c.isDead(m) && !c.isRejoining(m) {
			d.explain("%s; after %s, a learner can replace it", formatSilence([]*Member{m}), kv.FormatDuration(c.DeadAfter))
		}
	}
	var dead []*Member
	for _, m := range c.deadVoters {
		if !c.isRejoining(m) {
			dead = append(dead, m)
		}
	}
	switch {
	case len(dead) == 0:
		return nil
	case len(c.promotable) == 0:
		d.explain("%s, and there is no learner that has caught up and can replace it: restart it, or start another member",
			formatSilence(dead[:1]))
		return nil
	}
	return &Action{
		Promote: ids(c.promotable[0]), Remove: ids(dead[0]),
		Reason: fmt.Sprintf("%s: %s replaces it", formatSilence(dead[:1]), label(c.promotable[0])),
	}
}

// promoteLearners promotes one or two learners, so that the number of voters is odd.
func (c *cluster) promoteLearners(d *Decision) *Action {
	n := len(c.voters)
	if n >= c.TargetVoters {
		return nil
	}
	count := 1 + n%2
	if len(c.promotable) >= count {
		promoted := c.promotable[:count]
		reason := fmt.Sprintf("%s caught up: promoted, so that the cluster has %d of %d voters",
			labels(promoted, "has", "have"), n+count, c.TargetVoters)
		return &Action{Promote: ids(promoted...), Reason: reason}
	}
	for _, m := range c.learners {
		if c.inContact(m) && !m.CaughtUp && c.oldIdentity(m) == nil {
			d.explain("%s becomes a voter when it has caught up: %s", label(m), formatLag(m))
		}
	}
	if len(c.promotable) > 0 {
		d.explain("%s caught up, and will be promoted together with one more learner, "+
			"because an even number of voters does not tolerate more failures", labels(c.promotable, "has", "have"))
	} else {
		d.explain("the cluster has %d voters and needs %d: start another member", n, c.TargetVoters)
	}
	return nil
}

// removeDeadLearner removes a dead learner. A learner that an operator has added and that was never
// started remains.
func (c *cluster) removeDeadLearner(d *Decision) *Action {
	var dead []*Member
	for _, m := range c.learners {
		switch {
		case !c.outOfContact(m):
		case m.Name == "":
			d.explain("%s was added, but never started: start it at its address, or remove it", label(m))
		case c.isDead(m):
			dead = append(dead, m)
		}
	}
	if len(dead) == 0 {
		return nil
	}
	return &Action{Remove: ids(dead[0]), Reason: formatSilence(dead[:1]) + " and is not a voter: removed"}
}

// keepsFaultTolerance reports whether the cluster tolerates at least as many failures after the
// action as before. The joint configuration during the change needs no separate check. It needs a
// majority of both the old and the new voters, so it tolerates as many failures as the weaker of
// these two sets.
func (c *cluster) keepsFaultTolerance(a *Action) bool {
	voters, inContact := len(c.voters), c.votersInContact
	for i := range c.Members {
		m := &c.Members[i]
		change := 0
		if slices.Contains(a.Promote, m.ID) {
			change++
		}
		if !m.Learner && slices.Contains(a.Remove, m.ID) {
			change--
		}
		voters += change
		if c.inContact(m) {
			inContact += change
		}
	}
	return voters > 0 && inContact-quorum(voters) >= c.votersInContact-quorum(len(c.voters))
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

// formatSilence returns a text that says for how long the members have not responded. The text
// contains only the SilentFor value of the last member in the slice. This must be the shortest
// value, so the caller must sort the members by SilentFor in descending order.
func formatSilence(members []*Member) string {
	return labels(members, "has", "have") + " not responded for " + kv.FormatDuration(members[len(members)-1].SilentFor.Truncate(time.Second))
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
