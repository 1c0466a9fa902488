package kv

import "strings"

var damageWords = []string{"is damaged", "has lost acknowledged entries"}

// failureRemedies identifies the cause in [MemberOverview.Failure] by its words. The first matching
// entry applies.
var failureRemedies = []struct {
	words  []string
	remedy string
}{
	{[]string{"input/output error", "structure needs cleaning"}, diskRemedy},
	{[]string{"read-only file system"}, "make the mount writable (its options, ReadWritePaths); after disk errors, first " + diskRemedy},
	{[]string{"has locked its data directory", "data directory is in use"}, "stop the other process that uses the data directory"},
	{[]string{"address already in use"}, "free the port ('ss -ltnp' shows its process) or correct the address"},
	{[]string{"bind: permission denied"}, "use a port above 1023, or give the process the capability CAP_NET_BIND_SERVICE"},
	{[]string{"permission denied"}, "correct the owner or the permissions, or the sandbox (ProtectHome, ReadWritePaths, SELinux)"},
	{[]string{"other users can access"}, "correct the owner or the permissions"},
	{[]string{"quota exceeded"}, "raise the disk quota"},
	{[]string{"no space left"}, "free disk space outside the data directory"},
	{[]string{"unsupported format version", "has data format", "supports at most level"}, "install the newest version that a member ran"},
	{damageWords, "check the disk and that the right volume is mounted"},
	{[]string{"its setting"}, "correct the setting or its file"},
	{[]string{"operation not permitted"}, "remove what forbids this, such as an immutable file ('lsattr') or a filter of system calls"},
	{[]string{"its command line"}, "correct its command line (doctor on its machine shows the argument)"},
	{[]string{"stale file handle", "transport endpoint is not connected"}, "mount the volume of the data directory again"},
	{[]string{"deleted, moved or replaced"}, "check the mounts ('findmnt'), put the data directory back if it still exists"},
	{[]string{"no locks available"}, "enable locks on this file system, or move the whole data directory to a local disk"},
	{[]string{"file too large"}, "raise the limit on the size of files (ulimit -f, LimitFSIZE)"},
}

const diskRemedy = "repair the disk or the file system of NAME (see the kernel's log)"

// restartAdvice returns the steps that make m run again. NAME stands for the member.
func (m *MemberOverview) restartAdvice(hasMajority bool) string {
	if m.Failure == "" {
		return "start NAME again"
	}
	remedy := "remove this cause"
	for _, r := range failureRemedies {
		if containsAny(m.Failure, r.words) {
			remedy = r.remedy
			break
		}
	}
	next := remedy + ", and start NAME again"
	switch isDamaged := containsAny(m.Failure, damageWords); {
	case isDamaged && !hasMajority:
		next += ", but keep the damaged data unless a majority serves"
	case isDamaged && strings.Contains(m.Failure, "--rejoin"): // 'concord etcd' lacks this flag
		next += "; if the damage remains, start it with --rejoin"
	case remedy == diskRemedy && hasMajority:
		next += "; " + removalAdvice(m)
	case strings.Contains(m.Failure, "…"):
		next += "; doctor on its machine, or its log, shows the hidden values"
	}
	return next
}
