#!/bin/sh
# Builds the program concord without the telemetry work of each call, to measure what
# telemetry costs. Usage: without-telemetry.sh FILE [ARGUMENTS OF GO BUILD]
set -eu
out=$(realpath "$1")
shift
cd "$(dirname "$0")/../.."
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

# without FILE EXPRESSION changes a source file by a sed expression, for this build only.
without() {
	changed="$dir/$(basename "$1")"
	sed "$2" "$1" >"$changed"
	if cmp -s "$1" "$changed"; then
		echo "sed found no line to change in $1: adapt the expression in $0" >&2
		exit 1
	fi
	printf '%s"%s": "%s"' "$comma" "$PWD/$1" "$changed" >>"$dir/overlay.json"
	comma=', '
}

comma=''
printf '{"Replace": {' >"$dir/overlay.json"
without internal/server/pages/metrics.go 's/began := c.Begin()/_ = c/; /c.End(began/d'
without server/server.go 's/s.member.Caps.Observe != nil && !s.cfg.HTTP.NoMetrics {/false {/'
without internal/cli/settings/member.go 's/concord.SlowRequests(s.Log.Slow)/concord.SlowRequests(0)/'
printf '}}' >>"$dir/overlay.json"
go build -overlay "$dir/overlay.json" -o "$out" "$@" ./cmd/concord
