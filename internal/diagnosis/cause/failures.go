package cause

var damageWords = []string{"is damaged", "has lost acknowledged entries"}

// failureRemedies identifies the cause in the failure of a member by its words. The first matching
// entry applies.
var failureRemedies = []struct {
	words  []string
	remedy string
}{
	{[]string{"input/output error", "structure needs cleaning"}, DiskRemedy},
	{[]string{"read-only file system"}, "make the mount writable (its options, ReadWritePaths); after disk errors, first " + DiskRemedy},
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

// DiskRemedy is the result of [RemedyFor] for a faulty disk.
const DiskRemedy = "repair the disk or the file system of NAME (see the kernel's log)"

// RemedyFor returns the step that removes the failure of a member. NAME stands for the member.
func RemedyFor(failure string) (remedy string, isDamaged bool) {
	isDamaged = containsAny(failure, damageWords)
	for _, r := range failureRemedies {
		if containsAny(failure, r.words) {
			return r.remedy, isDamaged
		}
	}
	return "remove this cause", isDamaged
}
