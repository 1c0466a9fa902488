#!/usr/bin/env bash
# The shell client of the scenario; see main.go.
set -euo pipefail
export name=$1 patient=--timeout=3m

# A command needs longer than the pause between the increments of the other clients. After a
# conflict, the file "turn" stops them.
count() {
	local entry next status=0
	entry=$("$CONCORD" get s/counter -o json $patient)
	[[ $entry =~ \"value\":\ *\"([0-9]+)\" ]]
	next=$((BASH_REMATCH[1] + 1))
	[[ $entry =~ \"mod_revision\":\ *([0-9]+) ]]
	"$CONCORD" put s/counter $next --if-rev "${BASH_REMATCH[1]}" $patient >/dev/null || status=$?
	case $status in
	0) rm -f turn && echo "$name counted $next" ;;
	4) touch turn ;;
	*) return $status ;;
	esac
}

hold() {
	"$CONCORD" lock s/lock --ttl 5s $patient -- sh -ec '
		echo "$name holds $CONCORD_FENCE"
		"$CONCORD" put s/fenced "$CONCORD_FENCE" --with-lock s/lock $patient >/dev/null
		for _ in 1 2 3; do sleep 0.01; echo "$name holds $CONCORD_FENCE"; done' || echo "the lock command has ended with $?" >&2
}

add() {
	"$CONCORD" queue add s/jobs "$name-$1" $patient >/dev/null
	echo "$name added $name-$1"
}

repeat() {
	trap '[ $? = 0 ] || kill 0' EXIT
	for ((i = 0; ; i++)); do
		[ ! -e stop ] || return 0
		"$1" $i
		sleep 0.5
	done
}

"$CONCORD" watch s/counter --rev $(($2 + 1)) $patient -o jsonl | sed -uE 's/.*"value": *"([0-9]+)".*/'"$name"' saw \1/' |
	while read -r line; do echo "$line"; done & # one write per line
"$CONCORD" queue work s/jobs --ttl 5s $patient -- sh -c 'echo "$name ran $(cat)"' &
"$CONCORD" service register "$name" --address 127.0.0.1 --port 1 --ttl 5s --keep-alive $patient >&2 &
"$CONCORD" service register "$name-orderly" --address 127.0.0.1 --port 1 --ttl 1h --keep-alive $patient >&2 &
orderly=$!
loops=()
for step in count hold add; do
	repeat $step &
	loops+=($!)
done
wait "${loops[@]}"
kill $orderly
wait $orderly
echo "$name stopped -"
wait
