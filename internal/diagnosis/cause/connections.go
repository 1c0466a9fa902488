package cause

import (
	"slices"
	"strings"
)

// Fault is a reason why a request to a member has failed.
type Fault struct {
	words []string
	// Cause is empty unless later steps of the diagnosis depend on it. Text describes the fault.
	Cause, Text string
	// Next is empty if a stopped member or machine explains the fault. NAME stands for the member.
	Next string
}

// The first matching entry applies.
var faults = []Fault{
	{
		Cause: Credentials, words: []string{"does not use TLS between members", "does not use the peer protocol",
			"invalid handshake message"},
		Text: "another program or protocol answers at its peer address",
		Next: "stop the other program on this port ('ss -ltnp'), and start NAME again; " +
			"if NAME itself listens there, give it the secret or certificates of the others",
	},
	{
		words: []string{"belongs to member", "belongs to cluster", "belongs to another", "belongs to a recovered"},
		Text:  "another member or cluster answers at its peer address",
		Next:  "start NAME with its own data directory, and with an address that no other process uses",
	},
	{
		Cause: Credentials, words: []string{"is no peer port"}, Text: "another TLS server answers at its peer address",
		Next: "let the peer address of NAME, and any port mapping or proxy for it, lead to its peer port",
	},
	{Cause: Credentials, words: []string{"another secret"}, Text: "another secret or cluster name",
		Next: "compare the settings cluster and secret-file of NAME"},
	{
		Cause: Credentials, words: []string{"rejected the certificate of this member"},
		Text: "it rejects the certificate of the member that asks",
		Next: "check the peer CA file and the clock of NAME, and the peer certificates of the others",
	},
	{Cause: Credentials, words: []string{"x509: ", "certificate"}, Text: "a certificate is rejected",
		Next: "check the peer certificate and the clock of NAME"},
	{words: []string{"of the peer protocol"}, Text: "an incompatible version", Next: "run the same version on NAME as on the others"},
	{
		Cause: Lookup, words: []string{"lookup "}, Text: "its name does not resolve",
		Next: "check that NAME runs, its DNS record, and the resolver of the others",
	},
	{Cause: Starting, words: []string{"is starting"}, Text: "it is starting",
		Next: "wait for NAME; if it takes long, check its disk and read its log"},
	{Cause: Refused, words: []string{"refused"}, Text: "connection refused"},
	{words: []string{"no route", "unreachable"}, Text: "no route"},
	{words: []string{"no response", "timeout", "timed out"}, Text: "timeout"},
	{
		words: []string{"EOF", "connection reset"}, Text: "its peer address accepts connections and closes them",
		Next: "check that NAME runs, its open files, and whether a proxy or another program holds its port ('ss -ltnp')",
	},
}

// OfConnection returns the fault that the error of a request to a member shows.
func OfConnection(err, member string) Fault {
	for _, fault := range faults {
		if containsAny(err, fault.words) {
			fault.Next = strings.ReplaceAll(fault.Next, "NAME", member)
			return fault
		}
	}
	return Fault{Text: strings.ReplaceAll(err, "\n", "; ")}
}

func containsAny(text string, parts []string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
}
