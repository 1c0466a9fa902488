#!/usr/bin/env bash
# The commands in the table of failures; see actor.go.
set -uo pipefail
action=$1 name=$2 ttl=--ttl=$3s timeout=--timeout=$3s

hold() {
	trap 'echo lost; exit' TERM
	echo held
	until [ -e stop ]; do
		[ ! -e taken ] || echo overlap
		sleep 0.1
	done
}
export -f hold

# On a busy machine, a command can kill hold before its trap has run.
report_kills() {
	while read -r line; do
		echo "$line"
		[[ $line != *"killed the processes"* ]] || echo lost
	done
}
exec 2> >(report_kills)

register() {
	"$CONCORD" service register "$name" --id a --address 127.0.0.1 --port "${CONCORD_ENDPOINTS##*:}" --keep-alive "$ttl" "$timeout" "$@" >id &
	local command=$!
	until [ -s id ] || ! kill -0 $command; do sleep 0.1; done
	[ ! -s id ] || { hold && kill $command; }
	wait $command
}

case $action in
put) "$CONCORD" put "$name" "$timeout" <data ;;
add) "$CONCORD" queue add "$name" "$timeout" <data ;;
grant) "$CONCORD" user grant "$name" "$name" "$timeout" ;;
lock) "$CONCORD" lock "$name" "$ttl" "$timeout" -- bash -c hold ;;
work) "$CONCORD" queue work "$name" "$ttl" "$timeout" -- bash -c 'echo job-$(($(wc -c))); hold' ;;
register) register ;;
register-checked) register --check tcp --check-remove-after 1h ;;
*) false ;;
esac
case $? in
0) echo ok ;;
5) echo unknown ;;
*) echo failed ;;
esac
