# shellcheck shell=bash
# The checks of test/platforms/run. Each starts in an empty directory, and fails with its first
# failed command.

declare -A pids # of the running members, by name

# eventually repeats a command until it succeeds. It fails after three minutes, or if a member has
# ended.
eventually() {
	local pid end=$((SECONDS + 180))
	until "$@"; do
		[ "$SECONDS" -lt "$end" ]
		for pid in "${pids[@]}"; do kill -0 "$pid"; done
		sleep 1
	done
}

# prints checks the output of a command, and ignores its exit code: prints PATTERN COMMAND...
prints() { grep -E -- "$1" <<<"$("${@:2}" 2>&1 | tee -a output.log | tr -d '\r')"; }

# start runs a member in the background: start NAME ARGUMENT...
start() {
	concord "${@:2}" &>"$1.log" &
	pids[$1]=$!
}

await_ready() { eventually grep -q 'serves clients at' "$1.log"; }

# serve starts a single member, and waits for it: serve DIRECTORY FLAG...
serve() {
	start "${1##*/}" serve --data-dir "$@"
	await_ready "${1##*/}"
}

crash() {
	kill -KILL "${pids[$1]}"
	wait "${pids[$1]}" || true
	unset "pids[$1]"
}

# stop acts like Ctrl-C, and requires the exit code 0.
stop() {
	kill -INT "${pids[$1]}"
	wait "${pids[$1]}"
	unset "pids[$1]"
}

# put_large writes 1 MB to the key large, and keeps a copy in a file with this name.
put_large() {
	head -c 750000 /dev/urandom | base64 -w 0 >large
	concord put large - <large
}

has_large() { concord get large "$@" | tr -d '\n' | cmp - large; }

unit_tests() {
	local program skip=
	[ "$PLATFORM" != arm64 ] || skip='^TestLock$' # under QEMU, a program cannot start itself
	for program in "$WORK"/tests/*; do "$EMULATOR" "$program" -test.skip "$skip"; done
}

secrets() {
	concord secret cluster.secret
	concord init keys
	concord tls ca --dir pki
	concord tls client alice --dir pki
	local file
	for file in cluster.secret keys/ca.pem keys/admin.key pki/ca.key pki/alice.pem; do test -s "$file"; done
}

secure_member() {
	start member init --start member --cluster prod --host 127.0.0.1
	eventually concord put greeting hello --profile ./member
	stop member
	start member init --start member --cluster prod --host 127.0.0.1
	eventually prints '^hello$' concord get greeting --profile ./member
}

restart() {
	serve data
	for _ in {1..8}; do put_large; done # several files of the log
	crash data
	serve data
	has_large
	concord backup create saved.backup
	etcdctl snapshot save saved.db
	stop data
	concord backup restore saved.backup --data-dir restored
	serve restored
	has_large
}

start_peer() {
	start "n$1" serve --name "n$1" --client-addr "127.0.0.$1:2379" --peers n1=127.0.0.1:2380,n2=127.0.0.1:2480,n3=127.0.0.1:2580
}

# Each member misses a write, so the leader is also killed.
cluster() {
	local i
	for i in 1 2 3; do start_peer $i; done
	for i in 1 2 3; do
		eventually prints '^3 of 3 voters' concord cluster status
		crash n$i
		CONCORD_ENDPOINTS=127.0.0.$((i % 3 + 1)):2379 eventually put_large
		start_peer $i
		eventually has_large --endpoints 127.0.0.$i:2379
	done
}

full_disk() {
	mkdir disk
	mount -t tmpfs -o size=200m tmpfs disk
	serve disk/data
	concord cluster status -o json | jq -e '.members[0].disk.free_bytes | . > 0 and . < 200 * 1024 * 1024'
	prints 'No space' dd if=/dev/zero of=disk/filler bs=1M count=200
	eventually prints 'is full' put_large
	rm disk/filler
	eventually put_large
	has_large
}

shell_commands() {
	local show=cat echoed='quoted text' path
	if [ "$PLATFORM" = windows ]; then show=type echoed='"quoted text"'; fi
	serve data
	echo content >a.tmpl
	prints "^$echoed\$" concord template a.tmpl a.conf --once --reload 'echo "quoted text"'
	mkdir 'my app'
	for path in '{}' '"{}"'; do
		prints '^content$' concord template a.tmpl 'my app/a.conf' --once --check "$show $path"
		rm 'my app/a.conf'
	done
	rmdir 'my app' # no lock file remains
}

used_address() {
	local code=0
	serve first
	concord serve --data-dir second --client-addr 127.0.0.1:2379 &>second.log || code=$?
	[ $code = 4 ]
	grep 'Another process uses this address' second.log
	concord secret cluster.secret
	start third serve --cluster demo --secret-file cluster.secret --bootstrap-expect 1 --no-multicast
	await_ready third # on the next ports
}
