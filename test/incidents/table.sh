# shellcheck shell=bash
# The incidents of the script run. n1 is the leader, and the clients are at 10.0.0.100.
# shellcheck disable=SC2154 # the script run sets pids and began

unblock() { on "$1" nft flush ruleset; }
restart() { stop "$1" && start "$@" && await prints '^3 of 3' c cluster status; }
fill() { for i in $(seq "$1"); do head -c 1000000 /dev/zero | http root "/v1/keys/app/$i" -X PUT --data-binary @-; done; }
renew() { token renewed && mv renewed "$1" && as "$1" put app/a 1; }

incident_none() {
	keep c lock l -- true
	c bench put --rate 1000 --duration 20s
	(sleep 1.5 && c put once 1234567) &
	prints '^1 +7 +put .* once' c doctor --keys
	finds_nothing --since 19s >found
}
incident_stopped_member() { stop 3 && expect member_down:n3 'n3 .*connection refused' 'start n3 again' start 3; }
incident_killed_leader() {
	stop 1 KILL && later_kind=crash:n1 later='n1 has started after a crash' expect member_down:n1 'n1 .*connection refused' \
		'start n1 again' start 1
	prints 'leader elected, leader: n[23].*previous leader was closed' c doctor --events
}
incident_paused_process() {
	kill -STOP "${pids[3]}"
	later_kind=pause:n3 later='process of n3 did not run' expect unresponsive:n3 'n3 accepts connections, but nothing' \
		'n3 is paused' kill -CONT "${pids[3]}"
}
stutter() { for _ in {1..5}; do kill -STOP "${pids[3]}" && sleep 0.6 && kill -CONT "${pids[3]}" && sleep 0.1; done; }
incident_little_cpu() { keep stutter && expect pause:n3 'process of n3 did not run' 'something suspends it' touch repaired; }
incident_lost_majority() {
	stop 2 && stop 3 && await prints 'missing: n2, n3' c doctor --events
	first no_majority 'no majority.*n2.*n3' >found
	grep 'start n2 or n3 again' output
	start 2 && await c put k v
	start 3 && recovers
	first 'no_majority|leader' 'n2.*n3.* ended: ' --since "$((SECONDS - began))s"
}
incident_peer_port() {
	drop 3 tcp dport 2380 && drop 3 tcp sport 2380 && expect peer_port:n3 'n3 runs.*peer port' 'open this port' unblock 3
}
incident_new_connections() {
	drop 3 tcp dport 2380 tcp flags == syn && expect peer_port:n3 'n3 runs.*new connection to its peer port' 'open this port' unblock 3
}
incident_lost_disks() {
	stop 2 KILL && stop 3 KILL && rm -r n3/data && start 3
	await first no_majority 'n3 has lost its data' >found
	grep 'next: start n2 again' output
	start 2 && recovers
}
incident_client_port() { drop 3 tcp dport 2379 && expect client_port:n3 'n3 runs.*client port' 'open this port' unblock 3; }
incident_gossip_port() { drop 3 th dport 7946 && expect gossip_port:n3 'n3 runs.*gossip port' 'open this port' unblock 3; }
incident_cut_machine() { drop 3 && expect member_down:n3 'n3 has not responded' 'the link of n3' unblock 3; }
incident_cut_followers() { drop 3 ip saddr 10.0.0.2 && expect link 'n2 cannot reach n3' firewall unblock 3; }
incident_lost_packets() {
	drop 1 ip saddr != 10.0.0.100 numgen random mod 10 lt 6
	expect "link|slow_link|$silent|no_majority|leader" n1 'link|firewall|network' unblock 1
}
incident_few_lost_packets() { drop 3 numgen random mod 10 lt 1 && expect slow_link 'n3.* loses packets' network unblock 3; }
incident_outgoing_connections() { drop 3 tcp sport 2380 && expect peer_port:n3 'n3 can connect to no other' outgoing unblock 3; }
incident_open_files() {
	prlimit --pid "${pids[3]}" --nofile=8:
	later='n3.* too many open files' expect "descriptors|$silent:n3" n3 'open files' prlimit --pid "${pids[3]}" --nofile=1024:
}
incident_small_mtu() { drop 3 meta length gt 1200 && expect "slow_link|$silent" 'n3.*(loses packets|nothing answers)' MTU unblock 3; }
incident_full_disk() { cp /dev/zero n2/other || expect disk_space:n2 'n2.*(is full|no space)' 'free.* space' rm n2/other; }
incident_nearly_full_disk() {
	fallocate -l $(($(df -B1 --output=avail n2 | tail -n 1) - 38000000)) n2/other
	expect disk_low:n2 'disk of n2 has only' 'free disk space' rm n2/other
}
incident_hung_disk() {
	fsfreeze -f n1 && keep c put k v && expect 'disk_writes|member_fault:n1' 'n1.*not finish' 'the disk' fsfreeze -u n1
}
incident_memory_limit() {
	restart 3 --memory-limit 128MiB && fill 100 && expect memory:n3 'memory limit of n3' 'raise (its|the) limit' restart 3
}
incident_expired_token() {
	token billing --ttl 2s && keep as billing get app/a
	expect token_expired '10.0.0.100.*token:billing expired' 'a new token' renew billing
}
incident_revoked_token() {
	token old && c token revoke old && keep http old /v1/keys/app/a
	expect refusals '10.0.0.100.*revoked' 'a new token' renew old
}
permit() {
	await prints 'token:web.* kept' follow 'doctor --keys'
	c token create --name wider --prefix kept --allow read >web && http web /v1/keys/kept
}
incident_missing_permission() {
	token web && keep http web /v1/keys/kept && expect refusals 'token:web.*permission' 'shows the keys' permit
}
incident_suspended_token() {
	token web && c token suspend web && keep http web /v1/keys/app/a
	expect refusals 'token:web.*suspended' 'token resume' follow_with NAME=web 'token resume'
	as web put app/a 1
}
incident_rate_limit() {
	token web && c token set web --rate 2 && keep http web '/v1/keys/app/[1-9]'
	expect throttled 'token:web.*rate of 2' 'raise the rate' follow_with NAME=web NUMBER=1000 'token set'
}
raise_quota() { prints app/ follow 'quota ls' && c quota set app/ --max-keys 10 && as web put app/b 1; }
incident_full_quota() {
	token web && c quota set app/ --max-keys 1 && c put app/a 1 && keep http web /v1/keys/app/b -X PUT -d 1
	expect refusals 'token:web.*quota' 'shows the prefix' raise_quota
}
leak() { for _ in {1..20}; do http leaky '/v1/watch?prefix=app/' & done; }
incident_leaked_watches() {
	token leaky && stop 1
	ulimit -n 128 # for the rest of this incident
	start 1 && keep leak
	expect descriptors:n1 'n1.*file descriptors.*token:leaky' 'restart this caller' touch repaired
}
prepare_large_list() { flags+=(--slow-request-threshold 1m); } # a warning would precede the info
incident_large_list() {
	token report && fill 10 && keep http report /v3/kv/range -d '{"key":"YXBwLw==","range_end":"YXBwMA=="}'
	await prints 'list +token:report +10.0.0.100 +app/' c doctor --keys
	c token create --role concord:telemetry >monitor && await prints 'token:report.*hidden' as monitor doctor --keys
	expect large_reads 'token:report.*large responses' page touch repaired
}
incident_stuck_watch() {
	token sleepy
	"$CONCORD" watch --prefix app/ --token-file sleepy >/dev/null &
	local watcher=$!
	await prints '"watches":1' c top --callers --once -o json
	kill -STOP $watcher && c bench put --prefix app/ --keys 10 --value-size 16KiB --rate 400 --duration 8s
	expect watch_lag 'watch of token:sleepy from 10.0.0.100' 'still reads its events' kill -CONT $watcher
}
repair_service() {
	prints refused follow 'service ls'
	launch 4 serve --data-dir n4/data --client-addr :8080 --insecure # any listener passes the check
}
incident_failed_service() {
	c service register shop --id a --address 10.0.0.4 --port 8080 --check tcp --check-interval 2s
	expect service 'service shop.*refused' 'shows the reasons' repair_service
}
retry_jobs() {
	kill "$1" && { wait "$1" || true; }
	follow 'queue ls' && follow 'queue retry'
}
incident_failed_job() {
	c queue add mails x
	"$CONCORD" queue work mails --max-attempts 1 -- false &
	expect queue 'queue "mails"' 'repeat the jobs' retry_jobs $!
}
incident_lost_backups() {
	mkdir backups && c backup schedule "$PWD/backups" && mv backups away && keep c put k v
	expect backups backup 'mount|storage|directory' mv -T away backups
}
incident_alarm() {
	http root /v3/maintenance/alarm -d '{"action":"ACTIVATE","alarm":"NOSPACE"}'
	expect alarm 'alarm NOSPACE' 'clear the alarm' follow 'alarm clear'
}
