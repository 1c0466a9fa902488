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

# translate adds the lines of an actor to the messages of a command.
translate() {
	while read -r line; do
		echo "$line"
		# On a busy machine, a command can kill hold before its trap has run.
		[[ $line != *"killed the processes"* ]] || echo lost
		[[ $line != *"permission denied"* && $line != *token* ]] || echo outdated
	done
}
exec 2> >(translate)

register() {
	"$CONCORD" service register "$name" --id a --address 127.0.0.1 --port "${CONCORD_ENDPOINTS##*:}" --keep-alive "$ttl" "$timeout" "$@" >id &
	local command=$!
	until [ -s id ] || ! kill -0 $command; do sleep 0.1; done
	[ ! -s id ] || { hold && kill $command; }
	wait $command
}

follow_config() {
	"$CONCORD" run --prefix "$name/" --report "$name" --random-delay 0 "$timeout" "$@" -- bash -c 'echo "value-${VALUE:-0}"; hold' </dev/null
}

follow_instances() {
	echo "{{range service \"$name\"}}{{.Port}}{{end}}" >template
	"$CONCORD" template template port --reload 'echo "value-$(($(cat port) + 0))"' "$timeout"
}

case $action in
put) "$CONCORD" put "$name" "$timeout" <data ;;
add) "$CONCORD" queue add "$name" "$timeout" <data ;;
grant) "$CONCORD" user grant "$name" "$name" "$timeout" ;;
lock) "$CONCORD" lock "$name" "$ttl" "$timeout" -- bash -c hold ;;
work) "$CONCORD" queue work "$name" "$ttl" "$timeout" -- bash -c 'echo job-$(($(wc -c))); hold' ;;
register) register ;;
register-checked) register --check tcp --check-remove-after 1h ;;
config) follow_config ;;
cached) follow_config --cache state/cache ;;
instances) follow_instances ;;
*) false ;;
esac
case $? in
0) echo ok ;;
5) echo unknown ;;
*) echo failed ;;
esac
