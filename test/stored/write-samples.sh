#!/usr/bin/env bash
# Writes testdata/COMMIT.tar.gz with the program of a release; see README.md.
#
# Usage: write-samples.sh COMMIT PROGRAM SOURCE
#
# SOURCE is the source tree of the release, for its libraries. The programs run in their own
# namespaces, so that the samples contain no path, address or name of this machine.
set -euo pipefail

# 100 years, so that nothing that the tests expect ever expires.
readonly century=876000h
readonly client_addr=127.0.0.1:2379 peer_addr=127.0.0.1:2380

# has reports whether the release has a command.
has() { [[ "$(concord "$1" --help 2>/dev/null)" == *"concord $1 "* ]]; }

# retry repeats a command until it succeeds, for at most a minute, and while the member runs.
retry() {
	local deadline=$((SECONDS + 60))
	while ((SECONDS < deadline)) && kill -0 "$member"; do
		if "$@" >/dev/null 2>&1; then return; fi
		sleep 0.2
	done
	"$@"
}

absent() { [ "$(concord get "$1" >/dev/null 2>&1 || echo $?)" = 3 ]; }

start() {
	concord "$@" >>"$tools/member.log" 2>&1 &
	member=$!
}

serve() {
	start serve --name n1 --client-addr $client_addr "$@"
	retry concord ls
}

stop() {
	kill "$member"
	wait "$member"
	member=
}

write_keys() {
	concord cluster reads --history $century
	if has history; then
		concord cluster history --max-age $century
		concord put app/port 80 --message 'first port'
	else
		concord put app/port 80
	fi
	concord put app/port 8080
	concord put app/greeting 'Grüße ☃'
	printf '\x00\xff\x80\n' | concord put binary
	concord put empty ''
	concord put deleted-early x
	concord del deleted-early
	concord put deleted-late x
	concord put with-ttl x --ttl $century
	concord lease grant $century --id a1
	concord put with-lease x --lease a1
}

write_layouts() {
	if has service; then
		concord service register web --id web-1 --address 192.0.2.1 --port 80 \
			--tag blue --meta zone=a --weight 3 --ttl $century
	fi
	if has queue; then
		concord queue add mail first
		concord queue add mail second
	fi
	if has quota; then
		concord quota set app/ --max-keys 5 --max-bytes 1KiB
		echo '{"properties":{"port":{"type":"integer"}}}' >"$tools/schema.json"
		concord schema set app/ -f "$tools/schema.json"
	fi
}

write_caches() {
	if has quota; then # the release that added --cache
		mkdir caches
		concord run --prefix app/ --cache caches/run -- true
		echo 'port {{ key "app/port" }}' >caches/page.tmpl
		concord template caches/page.tmpl page.txt --once --cache caches/template
		rm page.txt
	fi
	if [ -x "$tools/go-cache" ]; then
		"$tools/go-cache" $client_addr caches/go
		PYTHONPATH=$tools/python:${PYTHONPATH-} "$python" - $client_addr \
			"$sdk_samples/$commit-python.cache" <<-'END'
			import sys, concord
			with concord.Client(sys.argv[1]) as client:
			    client.config("app/", cache=sys.argv[2]).close()
		END
		node --input-type=module - "$tools/typescript/dist/index.js" $client_addr \
			"$sdk_samples/$commit-typescript.cache" <<-'END'
			const [library, endpoint, cache] = process.argv.slice(2);
			const { Client } = await import(library);
			const client = new Client({ endpoints: [endpoint] });
			await client.config('app/', undefined, { cache });
			await client.close();
		END
	fi
}

# write_access stores the secrets of the tokens in the directory $1, and enables authentication.
write_access() {
	mkdir -p "$1"
	concord role add reader
	concord role grant reader read app/ --prefix
	echo alice-password | concord user add alice
	concord user grant alice reader
	concord token create --name admin --role root >"$1/admin"
	concord token create --name ci --role reader --ttl $century >"$1/ci"
	concord token create --name revoked --role root >"$1/revoked"
	chmod 600 "$1"/*
	concord token revoke revoked
	echo root-password | concord user add root
	concord user grant root root
	concord auth enable
	export CONCORD_TOKEN_FILE=$1/admin
}

# The backup file also makes a snapshot. So the late writes are only in the log of the directory,
# and only in the uploaded log of the scheduled backups.
write_member() {
	serve --data-dir data
	write_keys
	write_layouts
	write_caches
	write_access "$PWD/tokens"
	concord backup create file.backup
	if has history; then
		stop
		serve --data-dir data --backup-to "$PWD/scheduled"
		retry concord backup verify scheduled
	fi
	concord put app/port 9090
	concord del deleted-late
	concord put late x
	if has history; then
		retry uploaded late
	fi
	stop
	concord check data -o json >data.json
	unset CONCORD_TOKEN_FILE
}

# uploaded reports whether the scheduled backups have the revision of a key.
uploaded() {
	local written stored
	written=$(concord get "$1" -o json | jq '[.. | .mod_revision? // empty] | max')
	stored=$(concord backup verify scheduled -o json | jq '[.. | .revision? // empty] | max')
	[ "$stored" -ge "$written" ]
}

# write_log writes a directory whose log has all changes. Up to 0.8.0, it has the feature level 1.
write_log() {
	local flags=(--data-dir log)
	if has history; then flags+=(--no-history); fi
	serve "${flags[@]}"
	write_access "$tools/tokens"
	concord token create --name expired --role root --ttl 1s >/dev/null
	concord put with-ttl 1 --ttl 1h
	concord put with-ttl 2 --ttl 2h
	concord lease grant 1h --id a1
	concord put with-lease x --lease a1
	concord lease grant 1h --id a2
	concord put revoked-lease x --lease a2
	concord lease revoke a2
	concord lease grant 2s --id a3
	concord put expired-lease x --lease a3
	concord put expired-ttl x --ttl 2s
	retry absent expired-lease
	retry absent expired-ttl
	stop
	serve "${flags[@]}"
	CONCORD_TOKEN_FILE='' concord put by-login x --user root:root-password
	concord token create --name second-term --role reader --ttl 1h >/dev/null
	# 'concord check' can omit the last entry, because only the next write records its commit.
	concord put last x
	stop
	concord check log -o json >log.json
	unset CONCORD_TOKEN_FILE
}

# write_machine writes the directory $1 of 'init --start'. The other arguments are a command that
# runs there last.
write_machine() {
	local dir=$1
	shift
	CONCORD_NO_MULTICAST=true start init "$dir" --start --name n1 --host 127.0.0.1 \
		--client-addr $client_addr --peer-addr $peer_addr
	retry concord put greeting hello --profile "./$dir"
	concord "$@" --profile "./$dir"
	stop
}

write_samples() {
	ip link set lo up
	hostname sample
	mount -t tmpfs tmpfs /mnt
	cd /mnt
	export HOME=$tools/home PATH=$tools/bin:$PATH USER=sample LOGNAME=sample TZ=UTC
	export AWS_EC2_METADATA_DISABLED=true
	if has history; then # earlier releases reject unknown variables
		export CONCORD_PROFILE_DIR=$tools/profiles CONCORD_DNS_ADDR=off
	fi
	trap '[ -z "${member-}" ] || { tail "$tools/member.log" >&2; kill "$member"; }' EXIT

	write_member
	write_log
	if has history; then
		write_machine machine get greeting
	fi
	if has quota; then # the release that added the command
		write_machine rotated cluster rotate-keys --now
	fi
	# The files "reserve" only hold disk space, and a member creates them again.
	tar --create --sort=name --owner=0 --group=0 --numeric-owner --exclude=reserve -- * |
		gzip -9n >"$here/testdata/$commit.tar.gz"
}

# build_libraries prepares the libraries in the source tree $1. It needs the network.
build_libraries() {
	go build -C "$1" -o "$tools/go-cache" "$here/testdata/writecache.go"
	cp -r "$1/sdk/python/src" "$tools/python"
	python=$(python3 -c 'import sys; print(sys.executable)') # a version manager needs $HOME
	cp -r "$1/sdk/typescript" "$tools/typescript"
	(cd "$tools/typescript" && node build.js)
	rm -f "$sdk_samples/$commit"-*.cache
}

if [ "${1-}" = --in-namespaces ]; then
	write_samples >/dev/null
	exit
fi
if [ $# != 3 ]; then
	echo "usage: $0 COMMIT PROGRAM SOURCE" >&2
	exit 2
fi
commit=$1
here=$(dirname "$(realpath "$0")")
sdk_samples=$here/../../sdk/testdata/released
tools=$(mktemp -d)
trap 'rm -rf "$tools"' EXIT
mkdir "$tools/bin" "$tools/home"
ln -s "$(realpath "$2")" "$tools/bin/concord"
if [ -f "$3/sdk/python/src/concord/_cachefile.py" ]; then # all libraries have a cache
	build_libraries "$(realpath "$3")"
fi
unset "${!CONCORD_@}"
export commit here sdk_samples tools python
unshare --map-root-user --net --uts --mount "$0" --in-namespaces
