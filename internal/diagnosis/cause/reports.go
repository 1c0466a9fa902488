package cause

import (
	"slices"
	"strings"
)

// Verdict is the reason for which the leader does not count a running member.
type Verdict int

const (
	OtherVerdict Verdict = iota
	Quarantined
	MemoryLimit
	Silent
	BadLink
	BehindLeader // the member does not store what the leader sends
)

// OfVerdict recognizes the leader's text about the fault of a member.
func OfVerdict(fault string) Verdict {
	switch {
	case strings.Contains(fault, "quarantined"):
		return Quarantined
	case strings.Contains(fault, "memory limit"):
		return MemoryLimit
	case strings.Contains(fault, "does not respond"):
		return Silent
	case strings.Contains(fault, "link"):
		return BadLink
	case strings.HasSuffix(fault, " the leader"):
		return BehindLeader
	}
	return OtherVerdict
}

// IsFailedStart reports whether a member has sent this failure instead of starting.
func IsFailedStart(failure string) bool { return strings.HasPrefix(failure, FailedStartPrefix) }

// IsCleanStop reports whether the notice of an absent member shows no fault.
func IsCleanStop(notice string) bool {
	return strings.HasPrefix(notice, StoppedProcess) || notice == StoppedByProgram
}

// OffersRejoin reports whether the failed member has the flag --rejoin. 'concord etcd' lacks it.
func OffersRejoin(failure string) bool { return strings.Contains(failure, "--rejoin") }

// IsRedacted reports whether the member has hidden a value in its failure.
func IsRedacted(failure string) bool { return strings.Contains(failure, "…") }

// IsExpiredCertificate reports whether a request to a member has failed for this reason.
func IsExpiredCertificate(err string) bool {
	return strings.Contains(err, "x509: certificate has expired")
}

// IsOtherPeerTLS reports whether only one of two members derives its certificate from the secret.
func IsOtherPeerTLS(err string) bool { return strings.Contains(err, "same peer TLS settings") }

// HasStrayLoopback reports whether a member on another machine has an additional loopback address,
// at which the asking member has reached itself. err has a line for each address.
func HasStrayLoopback(err string) bool {
	isLoopback := func(line string) bool { return strings.Contains(line, " 127.") || strings.Contains(line, " [::1]:") }
	isMisdirected := func(line string) bool { return isLoopback(line) && strings.Contains(line, "belongs to member") }
	lines := strings.Split(err, "\n")
	return slices.ContainsFunc(lines, isMisdirected) && len(slices.DeleteFunc(lines, isLoopback)) > 0
}
