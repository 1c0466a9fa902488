package kv

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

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

func (m *MemberOverview) isStarting() bool { return m.connectionFault().Cause == cause.Starting }

// connectionFault returns why m has sent no report. Its text is never empty if m.Err is set.
func (m *MemberOverview) connectionFault() cause.Fault {
	if m.hasStrayLoopback() {
		return cause.Fault{Text: "it advertises a loopback address", Next: "restart " + m.Label() + " with a peer address of its network"}
	}
	return cause.OfConnection(m.requestError(), m.Label())
}

// hasStrayLoopback reports whether a member on another machine has an additional loopback address,
// at which the asking member has reached itself. m.Err has a line for each address.
func (m *MemberOverview) hasStrayLoopback() bool {
	isLoopback := func(line string) bool { return strings.Contains(line, " 127.") || strings.Contains(line, " [::1]:") }
	isMisdirected := func(line string) bool { return isLoopback(line) && strings.Contains(line, "belongs to member") }
	lines := strings.Split(m.requestError(), "\n")
	return slices.ContainsFunc(lines, isMisdirected) && len(slices.DeleteFunc(lines, isLoopback)) > 0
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
