# shellcheck shell=bash
# The incidents of the script run in which a running member loses a resource of its machine.
# shellcheck disable=SC2154 # the script run sets pids

# fails_to_write ERROR PATTERN ADVICE lets the writes of n3 return ERROR until its process ends.
fails_to_write() {
	local calls=pwrite64,pwritev,fallocate
	CONCORD=strace launch 4 -f -o /dev/null -e trace=$calls -e "inject=$calls:error=$1" -p "${pids[3]}"
	keep c put k v
	finds member_failed:n3 "n3 has failed .*$2" "$3.*, and start n3 again"
	wait "${pids[3]}" || true
	touch repaired && start 3 && recovers
}
incident_stale_nfs() { fails_to_write ESTALE 'stale file handle' 'mount the volume'; }
incident_fs_corrupt() { fails_to_write EUCLEAN 'structure needs cleaning' 'repair the disk or the file system'; }
incident_address_space() {
	prlimit --pid "${pids[3]}" --core=0 --as=$(($(awk '/VmSize/ { print $2 }' "/proc/${pids[3]}/status") * 1024 + 10000000))
	fill 90
	finds member_failed:n3 'n3 has failed .*(out of|allocate) memory' 'remove this cause, and start n3 again'
	wait "${pids[3]}" || true
	start 3 && recovers
}
prepare_broken_log_pipe() { prepare_blocked_log; }
incident_broken_log_pipe() {
	stop 9
	c cluster move-leader n2 # n1 logs this
	does_no_harm
}

incident_cpu_time_limit() {
	supervise limited prlimit --cpu=2
	CONCORD=./limited restart 3
	keep http root '/v1/keys/kept#[1-1000]' --connect-to ::10.0.0.3:
	await test ! -e "/proc/${pids[3]}"
	dies_unheard 'Killed.*limit of 2s of CPU time'
	touch repaired && start 3 && recovers
}
incident_chmod_recursive() {
	wrap unprivileged setpriv --bounding-set -dac_override,-dac_read_search
	CONCORD=./unprivileged restart 3
	chmod -R 600 n3/data
	expect disk_writes:n3 'n3.*data directory.*permission denied' 'the permissions of the data directory' chmod -R u+X n3/data
}

# Doctor names the full disk, but not the deleted file or the process that holds it open.
incident_deleted_open_log() {
	CONCORD='sleep' launch 4 300 9>n3/app.log
	prints 'No space left' env LC_ALL=C cp /dev/zero n3/app.log
	rm n3/app.log
	expect disk_space:n3 'n3.*(is full|no space)' 'free.* space' stop 4
}
