package kv

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/text/quote"
)

// Health summarizes an [Overview] for operators.
type Health struct {
	// Summary describes the state of the cluster in one sentence. Next is advice for the
	// operator; it is empty if nothing is necessary.
	Summary, Next string
	// Notes describes further problems.
	Notes []string
	// InfoNotes is the number of notes that need no action, such as that about different versions.
	InfoNotes int
	// Voters is the number of voters, Up the number of voters that are up.
	Voters, Up int
	// Survives is the number of voters that can still fail without an interruption of the
	// service. It is -1 if there is no leader or no majority.
	Survives int
	// Unknown is true if no working leader has reported the health of the voters. [Health.Survives]
	// is then at most 0.
	Unknown bool
}

// Serving reports whether the cluster serves writes and linearizable reads.
func (h *Health) Serving() bool { return h.Survives >= 0 }

// Health returns the summary of o.
func (o *Overview) Health() Health {
	h, next := o.health()
	h.Next = next.String()
	return h
}

// health returns the advice as a step, instead of in [Health.Next].
func (o *Overview) health() (h Health, next step) {
	h = Health{Survives: -1, Unknown: o.Unconfirmed}
	details := o.details()
	for _, f := range details {
		if f.Severity == SeverityInfo {
			h.InfoNotes++
		}
		switch f.Kind {
		case kinds.Leader: // the summary describes it
		case kinds.Address: // its advice becomes h.Next
			h.Notes = append(h.Notes, quote.Text(f.Problem))
		default:
			h.Notes = append(h.Notes, f.String())
		}
	}
	var silent []*MemberOverview
	for i := range o.Members {
		m := &o.Members[i]
		if m.Learner {
			continue
		}
		h.Voters++
		if m.votes() {
			h.Up++
		} else {
			silent = append(silent, m)
		}
	}
	need := h.Voters/2 + 1
	switch {
	case h.Up < need && !o.Commits:
		h.Summary = fmt.Sprintf("no majority: %d of %d voters %s and %d %s needed: %s",
			h.Up, h.Voters, verb(h.Up, "responds", "respond"), need, verb(need, "is", "are"), absence(silent))
		next = majorityAdvice(silent, h.Voters)
		// If a member reports a conflict between the original cluster and a recovered copy, do not
		// advise starting the missing voters. That could revive the original cluster, and the
		// recovered one would then reject writes.
		if slices.ContainsFunc(o.Members, stoppedByConflict) {
			next = step{text: "select the data to keep before you start further members"}
		}
		if o.Unconfirmed {
			h.Notes = append(h.Notes, "if the missing voters run, "+o.label(o.Asked)+" is cut off and cannot know the state of the cluster")
		}
		h.Notes = append(h.Notes, replacedCaution)
	case o.Leader == 0:
		h.Summary = fmt.Sprintf("no leader: %d of %d voters %s, and an election is under way", h.Up, h.Voters, verb(h.Up, "responds", "respond"))
		next.text = "retry in a few seconds; if there is still no leader, check the connections between the peer addresses of the members"
	case o.Unconfirmed:
		h.Survives = 0
		h.Summary = fmt.Sprintf("tolerance unknown: %d of %d voters %s, but the leader %s has not reported which of them acknowledge its log",
			h.Up, h.Voters, verb(h.Up, "responds", "respond"), o.label(o.Leader))
		next.text = "retry in a few seconds"
		if o.Leader != o.Asked {
			next.text += ", or request the status from " + o.label(o.Leader)
		}
	default:
		next = o.describeTolerance(&h, silent)
	}
	if i := slices.IndexFunc(details, func(f Finding) bool { return f.Kind == kinds.PeerPort || f.Kind == kinds.Unresponsive }); i >= 0 &&
		len(silent) > 0 && silent[0].Label() == details[i].Subject {
		next = details[i].step() // the silent member is running, so the advice of its finding applies instead
	}
	if moved := details.find(kinds.Address); moved != nil {
		next = moved.step()
	}
	if h.Serving() && len(silent) > 0 && details.find(kinds.ClusterConflict) != nil {
		next = step{text: conflictFirst}
	}
	h.Summary = quote.Text(h.Summary)
	return h, next
}

// replacedCaution accompanies the advice to restore a majority. An old member that cannot
// reach the new cluster does not know that it was replaced.
const replacedCaution = "start no member that a recovery or restore has replaced"

// conflictFirst replaces the advice for an absent member, which may run in the other cluster.
const conflictFirst = "end the conflict before you start or remove a member"

func (o *Overview) describeTolerance(h *Health, failed []*MemberOverview) (next step) {
	h.Survives = max(0, h.Up-h.Voters/2-1)
	if o.Tolerance != nil {
		h.Survives = min(h.Survives, max(0, *o.Tolerance))
	}
	h.Summary = fmt.Sprintf("%d of %d voters, survives %d %s", h.Up, h.Voters, h.Survives, verb(h.Survives, "failure", "failures"))
	causes := o.brokenLinks(false)
	switch {
	case len(failed) > 0:
		causes = append([]string{absence(failed)}, causes...)
		next = repairAdvice(failed, true)
	case len(causes) > 0:
		next.text = linkAdvice
	case h.Voters < 3:
		next.text = fmt.Sprintf("with %d more %s the cluster survives a failure", 3-h.Voters, verb(3-h.Voters, "voter", "voters"))
	}
	if len(causes) > 0 {
		h.Summary += ": " + strings.Join(causes, "; ")
	}
	return next
}

// brokenLinks returns a text such as "n1 cannot reach n2" for each broken connection. Pass false
// for the connections between voters, and true for those of learners.
func (o *Overview) brokenLinks(learners bool) (links []string) {
	for i := range o.Members {
		for k := range o.Members {
			if m, other := &o.Members[i], &o.Members[k]; m.Learner == learners && (learners || i < k) && slices.Contains(m.Unlinked, other.ID) {
				links = append(links, m.Label()+" cannot reach "+other.Label())
			}
		}
	}
	return links
}

// majorityAdvice returns the advice for a cluster that has lost its majority. It never advises to
// start a voter that has lost its data, because such a voter cannot restore the majority.
func majorityAdvice(silent []*MemberOverview, voters int) step {
	const recovery = "restore a backup, or recover the cluster from a member that has its data"
	mayReturn := slices.DeleteFunc(slices.Clone(silent), func(m *MemberOverview) bool { return m.LostData })
	stopped := slices.DeleteFunc(slices.Clone(mayReturn), (*MemberOverview).Up)
	lost := len(silent) - len(mayReturn)
	majorityIsLost := voters-lost <= voters/2
	running := slices.IndexFunc(silent, func(m *MemberOverview) bool { return m.Report != nil })
	switch {
	case running >= 0 && majorityIsLost:
		repair := repairAdvice(silent[running:], false)
		return step{text: repair.String() + "; if the data of a majority is lost, " + recovery, command: recoverCommand}
	case running >= 0 && silent[running].isPaused() && len(stopped) > 0: // no delete could commit
		return step{text: "start " + join(names(stopped), "or") + " again, or give " + silent[running].Label() +
			" more memory and raise its limit"}
	case running >= 0:
		return repairAdvice(silent[running:], false)
	case majorityIsLost:
		return step{text: "check the mount and the setting data-dir of the members without data, and restart them; " +
			"only if their data is gone, " + recovery + "; both can lose acknowledged writes", command: recoverCommand}
	}
	steps, affected := groupNames(mayReturn, func(m *MemberOverview) string { return m.restartAdvice(false).text })
	for i, text := range steps {
		steps[i] = strings.ReplaceAll(text, "NAME", join(affected[text], "or"))
	}
	restart := strings.Join(steps, "; or ")
	return step{text: restart + "; if the data of a majority is lost, list what can be restored", command: "concord cluster recover"}
}

func (m *MemberOverview) hasCondition(name string) bool {
	return m.Report != nil && slices.ContainsFunc(m.Report.Wrong, func(c Condition) bool { return c.Name == name })
}

func stoppedByConflict(m MemberOverview) bool {
	return m.Report != nil && slices.ContainsFunc(m.Report.Wrong, func(c Condition) bool { return c.Name == "cluster_conflict" && !c.Minor })
}

// differing returns two members whose state differs at the same log index, or nil.
func (o *Overview) differing() (a, b *MemberOverview) {
	at := map[Index]*MemberOverview{}
	for i := range o.Members {
		m := &o.Members[i]
		if m.Report == nil {
			continue
		}
		if other := at[m.Report.Applied]; other != nil && other.Report.Hash != m.Report.Hash {
			return other, m
		}
		at[m.Report.Applied] = m
	}
	return nil, nil
}

func (o *Overview) label(id MemberID) string {
	for i := range o.Members {
		if o.Members[i].ID == id {
			return o.Members[i].Label()
		}
	}
	return id.String()
}

// MayRemove returns nil if the cluster would still have a majority after the removal of
// the member id. Otherwise it returns an error with the reason and a [NextStep], or
// [ErrMemberNotFound] if there is no such member.
func (o *Overview) MayRemove(id MemberID) error { return o.mayLoseVote(id, "removed", "removal") }

// MayDemote is like [Overview.MayRemove], for a member that remains as a learner.
func (o *Overview) MayDemote(id MemberID) error { return o.mayLoseVote(id, "demoted", "demotion") }

func (o *Overview) mayLoseVote(id MemberID, done, change string) error {
	var removed *MemberOverview
	var silent []*MemberOverview
	voters, up := 0, 0
	for i := range o.Members {
		switch m := &o.Members[i]; {
		case m.ID == id:
			removed = m
		case m.Learner:
		case m.votes():
			voters, up = voters+1, up+1
		default:
			voters++
			silent = append(silent, m)
		}
	}
	switch {
	case removed == nil:
		return WithNextStep(Errorf(NotFound, "no member has the ID %v: %w", id, ErrMemberNotFound),
			"check the name or ID in the list of members")
	case removed.Learner:
		return nil
	case voters == 0:
		return WithNextStep(Errorf(FailedPrecondition, "%s is the only voter and cannot be %s; nothing was done", removed.Label(), done),
			"promote another member first; to delete the cluster, stop the member and delete its data directory")
	case up < voters/2+1:
		advice := "start %s again, or remove %s first"
		if slices.ContainsFunc(silent, (*MemberOverview).Up) {
			advice = "repair %s, or remove %s first"
		}
		return WithNextStep(Errorf(FailedPrecondition,
			"after the %s of %s, only %d of the remaining %d voters would respond, but a majority needs %d: %s; nothing was done",
			change, removed.Label(), up, voters, voters/2+1, absence(silent)),
			fmt.Sprintf(advice, join(names(silent), "and"), silent[0].Label()))
	}
	return nil
}

// Retire removes a member from the cluster, if [Overview.MayRemove] allows it. If the
// member is the leader, Retire first transfers leadership.
func Retire(ctx context.Context, c Cluster, id MemberID) error {
	admin, ok := c.(ClusterAdmin)
	if !ok {
		return ErrUnsupported
	}
	o, err := admin.Overview(ctx)
	if err != nil {
		return err
	}
	if err := o.MayRemove(id); err != nil {
		return err
	}
	if h := o.Health(); !h.Serving() {
		if h.Up <= h.Voters/2 { // replace the advice of Health, which names a command of the command line
			h.Next = "follow the advice in the status of the cluster"
		}
		return WithNextStep(Errorf(Unavailable, "%s; nothing was done: %w", h.Summary, ErrNoLeader), h.Next)
	}
	if o.Leader == id {
		if err := c.MoveLeader(ctx, 0); err != nil {
			return fmt.Errorf("transfer leadership: %w", err)
		}
	}
	return c.RemoveMember(ctx, id)
}

// absence returns the names of the given members, each with the time since its last response.
func absence(silent []*MemberOverview) string {
	parts := make([]string, len(silent))
	for i, m := range silent {
		parts[i] = m.Label() + " " + silence(m)
	}
	return join(parts, "and")
}

func silence(m *MemberOverview) string {
	if m.Failure != "" {
		return "has failed (" + m.Failure + ")"
	}
	if m.startedEmpty() {
		return "has lost its data (its process finds none in its directory)"
	}
	if m.isPaused() {
		return cmp.Or(m.Fault, "has reached its memory limit")
	}
	if m.Up() {
		return cmp.Or(m.Fault, "does not acknowledge the log of the leader")
	}
	if m.Silent < time.Second {
		return "does not respond"
	}
	return "has not responded for " + FormatDuration(m.Silent)
}

// FormatDuration formats a duration in its two largest units, as in 2m5s or 3d4h.
func FormatDuration(d time.Duration) string {
	units := []struct {
		name string
		size time.Duration
	}{{"d", 24 * time.Hour}, {"h", time.Hour}, {"m", time.Minute}, {"s", time.Second}}
	for i, u := range units {
		n := d / u.size
		if n == 0 {
			continue
		}
		text := fmt.Sprintf("%d%s", n, u.name)
		if i+1 < len(units) {
			if rest := d % u.size / units[i+1].size; rest > 0 {
				text += fmt.Sprintf("%d%s", rest, units[i+1].name)
			}
		}
		return text
	}
	return d.Round(time.Millisecond).String()
}

func names(members []*MemberOverview) []string {
	out := make([]string, len(members))
	for i, m := range members {
		out[i] = m.Label()
	}
	return out
}

// groupNames returns the distinct results of describe, and the names of the members for each.
func groupNames(members []*MemberOverview, describe func(*MemberOverview) string) (texts []string, byText map[string][]string) {
	byText = map[string][]string{}
	for _, m := range members {
		text := describe(m)
		if byText[text] == nil {
			texts = append(texts, text)
		}
		byText[text] = append(byText[text], m.Label())
	}
	return texts, byText
}

func join(parts []string, word string) string {
	if len(parts) < 2 {
		return strings.Join(parts, "")
	}
	last := len(parts) - 1
	return strings.Join(parts[:last], ", ") + " " + word + " " + parts[last]
}

func verb(n int, one, many string) string {
	if n == 1 {
		return one
	}
	return many
}
