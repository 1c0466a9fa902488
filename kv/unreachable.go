package kv

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/cause"
	"github.com/concord-kv/concord/internal/text/quote"
)

// noteSeparator precedes what a member has said about its own absence in [MemberOverview.Err].
const noteSeparator = "; note: "

// requestError returns m.Err without the note, whose words say nothing about the connection.
func (m *MemberOverview) requestError() string {
	text, _, _ := strings.Cut(m.Err, noteSeparator)
	return text
}

// mayBeRestarting reports whether m has just stopped on request.
func (m *MemberOverview) mayBeRestarting() bool {
	const restartTime = time.Minute // as in the alert ConcordMemberDown
	_, notice, _ := strings.Cut(m.Err, noteSeparator)
	return cause.IsCleanStop(notice) && !m.Up() && m.Silent < restartTime
}

func (m *MemberOverview) isStarting() bool { return m.connectionFault().Cause == cause.Starting }

// connectionFault returns why m has sent no report. Its text is never empty if m.Err is set.
func (m *MemberOverview) connectionFault() cause.Fault {
	if cause.HasStrayLoopback(m.requestError()) {
		return cause.Fault{Text: "it advertises a loopback address", Next: "restart " + m.Label() + " with a peer address of its network"}
	}
	return cause.OfConnection(m.requestError(), m.Label())
}

// explain gives f the error of the request to m as its evidence, and the cause in that error.
func (m *MemberOverview) explain(f *Finding) {
	fault := m.connectionFault()
	f.Cause = fault.Cause
	f.Evidence = strings.ReplaceAll(m.Err, "\n", "; ")
	if fault.Next != "" && m.Err != "" {
		f.Evidence = fault.Text + ": " + f.Evidence
	}
}

// briefEvidence omits the addresses in m.Err, so that members with the same fault share one text.
func (m *MemberOverview) briefEvidence() string {
	text := m.connectionFault().Text
	if _, reason, ok := strings.Cut(m.requestError(), "x509: "); ok {
		reason, _, _ = strings.Cut(reason, "\n")
		text += fmt.Sprintf(": x509: %.150s", reason)
	}
	return text + strings.TrimPrefix(m.Err, m.requestError())
}

// unreachableVoters returns why voters are unreachable, one cause per line. It also returns advice
// if it would not help to start them.
func (o *Overview) unreachableVoters() (evidence, next string) {
	var unreachable []*MemberOverview
	for i := range o.Members {
		if m := &o.Members[i]; !m.Learner && m.Err != "" && !m.LostData && m.Failure == "" {
			unreachable = append(unreachable, m)
			next = cmp.Or(next, m.connectionFault().Next)
		}
	}
	causes, affected := groupNames(unreachable, (*MemberOverview).briefEvidence)
	for i, text := range causes {
		causes[i] = join(affected[text], "and") + ": " + quote.Text(text)
	}
	return strings.Join(causes, "\n"), next
}
