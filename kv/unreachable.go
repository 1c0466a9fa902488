package kv

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// connectionFault is a reason why a request to a member has failed. [MemberOverview.Err] is a text
// that can come from another version, so its words identify the reason.
type connectionFault struct {
	words []string
	cause string
	// next is empty if a stopped member or machine explains the fault. NAME stands for the member.
	next string
}

// The first matching entry applies.
var connectionFaults = []connectionFault{
	{
		words: []string{"does not use TLS between members", "does not use the peer protocol", "invalid handshake message"},
		cause: "another program or protocol answers at its peer address",
		next: "stop the other program on this port ('ss -ltnp'), and start NAME again; " +
			"if NAME itself listens there, give it the secret or certificates of the others",
	},
	{
		words: []string{"belongs to member", "belongs to cluster", "belongs to another", "belongs to a recovered"},
		cause: "another member or cluster answers at its peer address",
		next:  "start NAME with its own data directory, and with an address that no other process uses",
	},
	{
		words: []string{"is no peer port"}, cause: "another TLS server answers at its peer address",
		next: "let the peer address of NAME, and any port mapping or proxy for it, lead to its peer port",
	},
	{words: []string{"another secret"}, cause: "another secret or cluster name", next: "compare the settings cluster and secret-file of NAME"},
	{
		words: []string{"rejected the certificate of this member"}, cause: "it rejects the certificate of the member that asks",
		next: "check the peer CA file and the clock of NAME, and the peer certificates of the others",
	},
	{words: []string{"x509: ", "certificate"}, cause: "a certificate is rejected", next: "check the peer certificate and the clock of NAME"},
	{words: []string{"of the peer protocol"}, cause: "an incompatible version", next: "run the same version on NAME as on the others"},
	{
		words: []string{"lookup "}, cause: "its name does not resolve",
		next: "check that NAME runs, its DNS record, and the resolver of the others",
	},
	{words: []string{"is starting"}, cause: "it is starting", next: "wait for NAME; if it takes long, check its disk and read its log"},
	{words: []string{"refused"}, cause: "connection refused"},
	{words: []string{"no route", "unreachable"}, cause: "no route"},
	{words: []string{"no response", "timeout", "timed out"}, cause: "timeout"},
	{
		words: []string{"EOF", "connection reset"}, cause: "its peer address accepts connections and closes them",
		next: "check that NAME runs, its open files, and whether a proxy or another program holds its port ('ss -ltnp')",
	},
}

// noteSeparator precedes what a member has said about its own absence in [MemberOverview.Err].
const noteSeparator = "; note: "

// requestError returns m.Err without the note, whose words say nothing about the connection.
func (m *MemberOverview) requestError() string {
	text, _, _ := strings.Cut(m.Err, noteSeparator)
	return text
}

func (m *MemberOverview) isStarting() bool { return strings.Contains(m.requestError(), "is starting") }

func containsAny(text string, parts []string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
}

// connectionFault returns why m has sent no report. The cause is never empty if m.Err is set.
func (m *MemberOverview) connectionFault() connectionFault {
	if m.hasStrayLoopback() {
		next := "restart " + m.Label() + " with a peer address of its network"
		return connectionFault{cause: "it advertises a loopback address", next: next}
	}
	for _, fault := range connectionFaults {
		if containsAny(m.requestError(), fault.words) {
			fault.next = strings.ReplaceAll(fault.next, "NAME", m.Label())
			return fault
		}
	}
	return connectionFault{cause: strings.ReplaceAll(m.requestError(), "\n", "; ")}
}

// hasStrayLoopback reports whether a member on another machine has an additional loopback address,
// at which the asking member has reached itself. m.Err has a line for each address.
func (m *MemberOverview) hasStrayLoopback() bool {
	isLoopback := func(line string) bool { return strings.Contains(line, " 127.") || strings.Contains(line, " [::1]:") }
	isMisdirected := func(line string) bool { return isLoopback(line) && strings.Contains(line, "belongs to member") }
	lines := strings.Split(m.requestError(), "\n")
	return slices.ContainsFunc(lines, isMisdirected) && len(slices.DeleteFunc(lines, isLoopback)) > 0
}

// evidence returns the error of the request to m in parentheses, or "".
func (m *MemberOverview) evidence() string {
	if m.Err == "" {
		return ""
	}
	text := strings.ReplaceAll(m.Err, "\n", "; ")
	if fault := m.connectionFault(); fault.next != "" {
		text = fault.cause + ": " + text
	}
	return " (" + text + ")"
}

// briefEvidence omits the addresses in m.Err, so that members with the same fault share one text.
func (m *MemberOverview) briefEvidence() string {
	text := m.connectionFault().cause
	if _, reason, ok := strings.Cut(m.requestError(), "x509: "); ok {
		reason, _, _ = strings.Cut(reason, "\n")
		text += fmt.Sprintf(": x509: %.150s", reason)
	}
	return text + strings.TrimPrefix(m.Err, m.requestError())
}

// unreachableVoters returns why voters are unreachable, in parentheses. It also returns advice if
// it would not help to start them.
func (o *Overview) unreachableVoters() (evidence, next string) {
	var unreachable []*MemberOverview
	for i := range o.Members {
		if m := &o.Members[i]; !m.Learner && m.Err != "" && !m.LostData && m.Failure == "" {
			unreachable = append(unreachable, m)
			next = cmp.Or(next, m.connectionFault().next)
		}
	}
	causes, affected := groupNames(unreachable, (*MemberOverview).briefEvidence)
	for i, cause := range causes {
		causes[i] = join(affected[cause], "and") + ": " + cause
	}
	if len(causes) == 0 {
		return "", ""
	}
	return " (" + strings.Join(causes, "; ") + ")", next
}
