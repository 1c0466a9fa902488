# shellcheck shell=bash
# The incidents of the script run in which a process stops, crashes or cannot start.
# shellcheck disable=SC2154 # the script run sets pids

incident_unknown_flag() { fails_to_start 'unknown name snapshot-count' --snapshot-count 5; }
incident_invalid_combination() { fails_to_start 'join-only and --bootstrap-expect cannot be combined' --join-only; }
incident_wrong_directory() { remedy='remove this cause' fails_to_start 'not a directory' --data-dir secret/data; }
incident_installed_unparsable_settings() {
	sleep 2 && stop 3 && cd n3/member && sed -i '1i log-level: a: b' concord.yaml || return
	prints 'settings file' on 3 "$CONCORD" serve --config concord.yaml
	finds member_failed:n3 'n3 has failed .*cannot parse its settings file' 'correct the setting'
	sed -i 1d concord.yaml && launch 3 serve --config concord.yaml && recovers
}
incident_duplicate_setting() {
	printf '%s\n' 'client-addr: :2379' 'client-addr: 10.0.0.3:2379' >n3.yaml
	sleep 2 && stop 3 && start 3 --config n3.yaml
	finds member_failed:n3 'n3 has failed .*line 2, setting client-addr: set twice' 'correct the setting.*start n3 again'
	sed -i 2d n3.yaml && start 3 --config n3.yaml && recovers
}
incident_locked_directory() {
	sleep 2
	prints 'in use' on 3 "$CONCORD" serve --cluster test --no-multicast --secret-file secret --data-dir n3/data --client-addr 127.0.0.1:1
	is_healthy
	stop 3 KILL
	first member_down:n3 'n3 .*connection refused' # the second process has left no cause
	flock -F n3/data/LOCK sleep 300 &
	local holder=$!
	sleep 1 && start 3
	finds member_failed:n3 'n3 has failed .*data directory is in use' 'stop the other process'
	kill $holder && start 3 && recovers
}
incident_stop_signal() { stop 3 && expect member_down:n3 'n3 .*stopped cleanly after a signal' 'start n3 again' start 3; }
incident_deleted_secret() {
	cp secret own && restart 3 --secret-file own
	rm own && stop 3 && start 3 --secret-file own
	finds member_down:n3 'n3 .*may prevent its start.*secret-file: .*no such file' 'start n3 again'
	cp secret own && start 3 --secret-file own && recovers
}
incident_majority_cannot_start() {
	sleep 2 && stop 2 && stop 3 && start 3 --snapshot-count 5
	await first no_majority 'no majority.*unknown name.*n2: connection refused.*stopped cleanly' >found
	grep 'next: start n2 again; or correct the setting.*start n3 again' output
	start 3 && await c put k v
	start 2 && recovers
}
incident_installed_taken_port() {
	sleep 2 && stop 3
	CONCORD=python3 launch 3 -m http.server 2379 --directory n4
	local holder=${pids[3]}
	await curl -sf http://10.0.0.3:2379
	join_cluster 3
	finds member_failed:n3 'n3 has failed .*address already in use' 'free the port'
	kill "$holder" && join_cluster 3 && recovers
}
incident_hung_start() {
	sleep 2 && stop 3 && mount_disk n4 && mv n3/data n4 && fsfreeze -f n4
	start 3 --data-dir n4/data
	finds member_failed:n3 'n3 has failed .*file system .* has not responded' 'remove this cause'
	fsfreeze -u n4 && recovers
}
incident_new_member_fails() {
	start 4 --tls-cert gone.pem --tls-key gone.key
	finds join:n4 'new member n4 cannot start.*no such file' 'start the new member again'
	start 4 && recovers
}

# exhaust_memory ends n3 by forbidding further allocations.
exhaust_memory() {
	prlimit --pid "${pids[3]}" --core=0 --data=$(($(awk '/VmData/ { print $2 }' "/proc/${pids[3]}/status") * 1024 + 2000000))
	for _ in {1..8}; do if kill -0 "${pids[3]}"; then fill 10; fi; done
	if kill -0 "${pids[3]}"; then return 1; fi
}
incident_out_of_memory() {
	exhaust_memory
	start 3
	finds crash:n3 'n3 has started after a crash.*(out of|allocate) memory' 'more memory'
	exhaust_memory
	finds member_failed:n3 'n3 has failed .*(out of|allocate) memory' 'remove this cause'
	start 3
	finds crash:n3 'n3 has started after a crash 2 times within an hour' 'more memory'
	restart 3 && recovers
}
incident_file_size_limit() {
	prlimit --pid "${pids[3]}" --fsize=500000 && fill 1
	finds member_failed:n3 'n3 has failed .*file too large' 'ulimit -f'
	wait "${pids[3]}" || true
	start 3
	finds crash:n3 'n3 has started .*file too large' 'remove this cause'
	recovers
}
incident_watchdog() {
	stop 3 ABRT && start 3
	finds crash:n3 'n3 has started after a crash.*SIGABRT' watchdog
	recovers
}
incident_small_heap() {
	GOMEMLIMIT=4MiB restart 3 && keep fill 1
	finds system_limit:n3 'n3 has collected garbage.*GOMEMLIMIT is 4 MiB' 'remove GOMEMLIMIT'
	touch repaired && restart 3 && recovers
}
incident_autopilot_off() {
	c cluster autopilot --enabled=false && stop 3 && c cluster remove n3 && start 4
	finds voters 'autopilot is off, so it does not promote n4' 'turn the autopilot on'
	c cluster autopilot --enabled && recovers
}

start_etcd() {
	launch "$1" etcd "${@:2}" --name "n$1" --data-dir "n$1/etcd" \
		--listen-client-urls "http://10.0.0.$1:2379" --advertise-client-urls "http://10.0.0.$1:2379" \
		--listen-peer-urls "http://10.0.0.$1:2380" --initial-advertise-peer-urls "http://10.0.0.$1:2380" \
		--initial-cluster n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380,n3=http://10.0.0.3:2380
}
incident_etcd_starts() {
	unset CONCORD_TOKEN_FILE
	stop 1 KILL && stop 2 KILL && stop 3 KILL
	start_etcd 1 && start_etcd 2 && start_etcd 3
	await c put kept yes
	sleep 3 && stop 3 && start_etcd 3 --snapshot-cuont 5
	finds member_failed:n3 'n3 has failed .*unknown name snapshot-cuont' 'correct the setting'
	start_etcd 3 --cert-file gone.pem --key-file gone.key
	finds member_failed:n3 'n3 has failed .*cert-file: .*no such file' 'correct the setting'
	mv n3/etcd n3/away && start_etcd 3 --initial-cluster-state existing
	finds member_failed:n3 'n3 has failed .*another data directory' 'remove this cause'
	wait "${pids[3]}" || true
	rm -r n3/etcd && mv n3/away n3/etcd && start_etcd 3 && recovers
}

# wrap NAME COMMAND... writes the script NAME, which runs Concord under COMMAND.
wrap() { printf '#!/bin/bash\nexec %s %q "$@"\n' "${*:2}" "$CONCORD" >"$1" && chmod +x "$1"; }
incident_dns_capability() {
	on 3 sysctl net.ipv4.ip_unprivileged_port_start=1024
	wrap unprivileged setpriv --bounding-set -net_bind_service
	sleep 2 && stop 3 && CONCORD=./unprivileged start 3 --dns-addr :53
	finds member_failed:n3 'n3 has failed .*dns-addr: .*permission denied' 'CAP_NET_BIND_SERVICE.*start n3 again'
	start 3 --dns-addr :53 && recovers
}

# dies_unheard PATTERN follows the advice for a process that could not report its end.
dies_unheard() {
	finds member_down:n3 'n3 .*connection refused' 'run doctor on its machine'
	await prints "^  detail: on this machine.*($1)" on 3 "$CONCORD" doctor
	grep -m 1 '^  detail: ' output >found
	grep 'next: if the detail shows a cause, remove it; start n3 again' output
}
incident_invalid_gomemlimit() {
	sleep 2 && stop 3 && GOMEMLIMIT=1G start 3
	dies_unheard 'malformed GOMEMLIMIT'
	GOMEMLIMIT=1GiB start 3 && recovers
}
incident_stack_dump() {
	sleep 2 && stop 3 QUIT
	dies_unheard 'ends with: SIGQUIT: quit$'
	on 3 "$CONCORD" doctor --archive report.zip && python3 -m zipfile -e report.zip report
	if grep -r 'ends with: ' report; then return 1; fi
	start 3 && recovers
}
incident_workdir_gone() {
	wrap unit env -C workdir
	sleep 2 && stop 3 && CONCORD=./unit start 3
	dies_unheard 'cannot change directory to .*workdir.*No such file'
	ln -s . workdir && CONCORD=./unit start 3 && recovers
}
incident_noexec_mount() {
	cp "$CONCORD" n4/concord && mount -o remount,noexec n4
	sleep 2 && stop 3 && CONCORD=n4/concord start 3
	dies_unheard 'n4/concord: Permission denied'
	mount -o remount,exec n4 && CONCORD=n4/concord start 3 && recovers
}

# supervise NAME COMMAND... is like wrap, but the shell remains, and reports the end of Concord.
supervise() { printf '#!/bin/bash\n%s %q "$@"\nexit\n' "${*:2}" "$CONCORD" >"$1" && chmod +x "$1"; }
incident_wrong_architecture() {
	cp "$CONCORD" foreign && printf '\0\0' | dd of=foreign bs=1 seek=18 conv=notrunc # e_machine
	CONCORD=./foreign supervise supervisor
	sleep 2 && stop 3 && CONCORD=./supervisor start 3
	dies_unheard 'Exec format error'
	start 3 && recovers
}
incident_task_limit() {
	# The limit counts all threads of the real user, and does not apply to root.
	local user=$((200000 + RANDOM))
	install -m 755 "$CONCORD" program
	CONCORD=./program wrap limited setpriv --reuid $user prlimit --core=0 --nproc=6
	sleep 2 && stop 3 && chmod 711 . && cp secret root n3 && chown -R $user n3
	CONCORD=./limited start 3 --secret-file n3/secret --root-token-file n3/root
	dies_unheard 'failed to create new OS thread|pthread_create failed'
	chown -R root n3 && start 3 && recovers
}
incident_broken_binary() {
	head -c 5000000 "$CONCORD" >truncated && chmod +x truncated && ulimit -c 0
	CONCORD=./truncated supervise supervisor
	sleep 2 && stop 3 && CONCORD=./supervisor start 3
	dies_unheard 'Segmentation fault|Bus error'
	start 3 && recovers
}
incident_installed_deleted_settings() {
	sleep 2 && cd n3/member && mv concord.yaml away && stop 3 || return
	prints 'no such file' on 3 "$CONCORD" serve --config concord.yaml
	finds 'member_down|member_failed:n3' 'n3 .*cannot read its settings file: no such file' 'start n3 again'
	mv away concord.yaml && launch 3 serve --config concord.yaml && recovers
}

# start_with_fault CALLS FAULT restarts n3 with a fault in system calls, and waits for its end.
start_with_fault() {
	supervise faulty strace -f -o /dev/null -e "trace=$1" -e "inject=$1:$2"
	sleep 2 && stop 3 && CONCORD=./faulty start 3
	await test ! -e "/proc/${pids[3]}"
}
incident_no_locks() {
	start_with_fault flock error=ENOLCK
	finds member_failed:n3 'n3 has failed .*lock the data directory.*no locks available' 'enable locks.*, and start n3 again'
	start 3 && recovers
}
incident_no_netlink() {
	start_with_fault sendto error=EAFNOSUPPORT # strace cannot select sockets by their family
	finds member_failed:n3 'n3 has failed .*list network interfaces.*address family not supported' 'remove this cause, and start n3 again'
	start 3 && recovers
}
incident_syscall_filter() {
	start_with_fault fsync,fdatasync signal=KILL # as with seccomp, the process can record no cause
	dies_unheard Killed
	start 3 && recovers
}

# Not every kernel has disk quotas, so strace returns their error until it ends.
incident_disk_quota() {
	local calls=pwrite64,pwritev,fallocate
	CONCORD=strace launch 4 -f -o /dev/null -e trace=$calls -e inject=$calls:error=EDQUOT -p "${pids[3]}"
	keep c put k v
	finds disk_space:n3 'n3.*a disk quota is exceeded' 'raise the quota'
	stop 4 && touch repaired && recovers
}

does_no_harm() { sleep 20 && c put k v && await finds_nothing >found; }
incident_hangup() { kill -HUP "${pids[3]}" && does_no_harm; }
prepare_blocked_log() {
	mkfifo n1.log
	cat n1.log >/dev/null &
	pids[9]=$!
}
incident_blocked_log() {
	kill -STOP "${pids[9]}"
	LC_ALL=C prints 'temporarily unavailable' dd if=/dev/zero of=n1.log oflag=nonblock bs=1 count=2M
	restart 3 && c cluster move-leader n2 # n1 logs both
	does_no_harm
}

# attach_debugger stops all threads of n3, as a debugger does at its prompt. 'stop 4' detaches it.
attach_debugger() {
	CONCORD=python3 launch 4 -c '
import ctypes, os, sys, time
PTRACE_SEIZE, PTRACE_INTERRUPT = 0x4206, 0x4207
for thread in os.listdir(sys.argv[1]):
    for request in PTRACE_SEIZE, PTRACE_INTERRUPT:
        ctypes.CDLL(None).ptrace(request, int(thread), None, None)
time.sleep(300)' "/proc/${pids[3]}/task"
	await grep 'tracing stop' "/proc/${pids[3]}/status"
}

# Doctor names the paused process, but not the debugger.
incident_debugger_left() {
	attach_debugger
	later_kind=pause:n3 later='process of n3 did not run' expect unresponsive:n3 'n3 .*acknowledges large packets.*probably paused or stuck' \
		'n3 is paused' stop 4
}
incident_program_removed() {
	cp "$CONCORD" n4/concord && CONCORD=n4/concord restart 3
	rm n4/concord && stop 3 && CONCORD=n4/concord start 3
	dies_unheard 'n4/concord: No such file'
	cp "$CONCORD" n4/concord && CONCORD=n4/concord start 3 && recovers
}

add_account() { echo 'member:x:61234:61234::/:/bin/false' >>passwd; }
start_as_account() { CONCORD=./unit start 3 --secret-file n3/secret --root-token-file n3/root; }

# Doctor does not name the cause to root, which ignores the cache directories of other users. The
# operator must run it with the ID of the deleted account.
incident_service_user_gone() {
	install -m 644 /etc/passwd passwd && cp passwd cleaned && mount --bind passwd /etc/passwd && add_account
	install -m 755 "$CONCORD" program && CONCORD=./program wrap unit setpriv --reuid member
	sleep 2 && stop 3 && chmod 711 . .cache && cp secret root n3 && chown -R 61234 n3 n3.log .cache/n3
	start_as_account && recovers
	cat cleaned >passwd && stop 3 && start_as_account
	finds member_down:n3 'n3 .*connection refused' 'run doctor on its machine'
	prints 'as their user or as root for the service' on 3 "$CONCORD" doctor --endpoints 127.0.0.1:2379
	await prints 'on this machine.*reuid.*member' \
		on 3 setpriv --reuid 61234 env CONCORD_PROFILE_DIR="$PWD/n3" CONCORD_TOKEN_FILE=n3/root ./program doctor
	grep 'on this machine' output >found
	add_account && start_as_account && recovers
}

incident_type_forking() {
	wrap unit timeout --foreground 10 # the supervisor waits for a fork
	stop 3
	for _ in 1 2; do
		CONCORD=./unit start 3
		wait "${pids[3]}" || true
	done
	start 3 # a supervisor without the timeout
	finds restarts:n3 'n3 has started 4 times.*SIGTERM' 'find what stops it.*a start timeout'
	recovers
}

# while_frozen COMMAND... freezes n3, as 'docker pause' does. A cgroup outlives the namespaces, so
# the function also removes it after a failure.
while_frozen() (
	parent=$(findmnt -nf -t cgroup2 -o TARGET)$(sed -n 's/^0:://p' /proc/self/cgroup)
	group=$(mktemp -d -p "$parent" concord-incident.XXXXXX)
	trap 'echo "${pids[3]}" >"$parent/cgroup.procs"; rmdir "$group"' EXIT
	echo "${pids[3]}" >"$group/cgroup.procs"
	echo 1 >"$group/cgroup.freeze"
	"$@"
)
incident_frozen_container() {
	while_frozen finds unresponsive:n3 'n3 .*probably paused or stuck' 'n3 is paused.*check proxies and the MTU of the way back'
	recovers
}

incident_log_dir_gone() {
	wrap unit '>>logs/concord.log 2>&1'
	mkdir logs && stop 3 && CONCORD=./unit start 3
	recovers
	rm -r logs && stop 3 && CONCORD=./unit start 3
	finds member_down:n3 'n3 .*connection refused.*stopped cleanly' 'start n3 again.*read its log'
	await prints 'last log of n3 .*logs: no such file' on 3 "$CONCORD" doctor
	grep 'next: .*restore this directory' output
	mkdir logs && CONCORD=./unit start 3 && recovers
}
