# shellcheck shell=bash
# The incidents of the script run in which a start hangs, or the supervisor causes the fault.
# shellcheck disable=SC2154 # the script run sets pids

incident_hung_token_file() {
	sleep 2 && stop 3 && mkfifo pipe && start 3 --root-token-file pipe
	finds member_failed:n3 'n3 has failed.*hung.*root-token-file names a pipe' 'correct the setting or its file'
	stop 3 KILL && start 3 && recovers
}
incident_hung_secret_file() {
	sleep 2 && stop 3 && mkfifo pipe && start 3 --secret-file pipe
	finds member_down:n3 'n3 .*connection refused' 'run doctor on its machine'
	await prints 'on this machine.*secret-file names a pipe' on 3 "$CONCORD" doctor
	grep -o 'on this machine.*' output >found
	stop 3 KILL && start 3 && recovers
}
incident_failed_start_after_leave() {
	restart 3 --leave-on-stop && recovers
	sleep 2 && stop 3 && start 3 --leave-on-stop --log-level verbose
	finds join:n3 'n3 cannot start.*log-level' 'remove the cause'
	start 3 --leave-on-stop && recovers
}
