// Package cause names the causes of findings. It also finds them in the errors that members send as
// text, so that no other code depends on the words of these errors.
package cause

// The values of the field Cause of a finding. For the errors of clients, that field is the reason
// of the error instead.
const (
	Refused     = "refused"      // nothing listens at the address
	Starting    = "starting"     // the member has not opened its data yet
	Lookup      = "lookup"       // the name of the member does not resolve
	Credentials = "credentials"  // the members disagree about TLS, certificates or the secret
	FailedStart = "failed_start" // the member has reported why it cannot start
	NoPeers     = "no_peers"     // the member was started without the addresses of the others
	CutOff      = "cut_off"      // the answering member hears no other one
	Isolated    = "isolated"     // the member answers a client, but not the other members
	NoMember    = "PEER_PORT"    // the peer port does not accept a process as a member
	Retries     = "retries"      // a queue keeps retrying a job
)

// FailedStartPrefix begins the failure that a member reports instead of starting. It is part of the
// protocol between members.
const FailedStartPrefix = "cannot start: "

// A member that stops on request begins its notice with one of these texts. They are part of the
// protocol too.
const (
	StoppedProcess   = "its last known process stopped cleanly"
	StoppedByProgram = "its application has stopped it"
)
