# shellcheck shell=bash
# The incidents of the script run. n1 is the leader, and the clients are at 10.0.0.100.

unblock() { on "$1" nft flush ruleset; }
restart() { stop "$1" && start "$@" && await prints '^3 of 3' c cluster status; }
fill() { for i in $(seq "$1"); do head -c 1000000 /dev/zero | http root "/v1/keys/app/$i" -X PUT --data-binary @-; done; }
start_both() { start 2 && start 3; }

incident_none() {
	keep c lock l -- true
	c bench put --rate 1000 --duration 20s
	(sleep 1.5 && c put once 1234567) &
	prints '^1 +7 +put .* once' c doctor --keys
	first '^no problem found' --since 19s >found
}
incident_stopped_member() { stop 3 && expect 'n3 .*connection refused' start 3; }
incident_killed_leader() {
	stop 1 KILL && later='n1 has started after a crash' expect 'n1 .*connection refused' start 1
	prints 'leader elected, leader: n[23].*previous leader was closed' c doctor --events
}
incident_paused_process() {
	kill -STOP "${pids[3]}" && later='process of n3 did not run' expect 'n3 accepts connections, but nothing' kill -CONT "${pids[3]}"
}
stutter() { for _ in {1..5}; do kill -STOP "${pids[3]}" && sleep 0.6 && kill -CONT "${pids[3]}" && sleep 0.1; done; }
incident_little_cpu() { keep stutter && expect 'process of n3 did not run'; }
incident_lost_majority() {
	stop 2 && stop 3 && await prints 'missing: n2, n3' c doctor --events
	first 'no majority.*n2.*n3' >found
	start_both && await prints '^no problem found' c doctor
	first 'n[23].* ended: ' --since "$((SECONDS - began))s"
}
incident_peer_port() { drop 3 tcp dport 2380 && drop 3 tcp sport 2380 && expect 'n3 runs.*peer port' unblock 3; }
incident_new_connections() { drop 3 tcp dport 2380 tcp flags == syn && expect 'n3 runs.*new connection to its peer port' unblock 3; }
incident_lost_disks() {
	stop 2 KILL && stop 3 KILL && rm -r n3/data && start 3
	await first 'n3 has lost its data' >found
	grep 'next: start n2 again' output
}
incident_client_port() { drop 3 tcp dport 2379 && expect 'n3 runs.*client port' unblock 3; }
incident_gossip_port() { drop 3 th dport 7946 && expect 'n3 runs.*gossip port' unblock 3; }
incident_cut_machine() { drop 3 && expect 'n3 has not responded' unblock 3; }
incident_cut_followers() { drop 3 ip saddr 10.0.0.2 && expect 'n2 cannot reach n3' unblock 3; }
incident_lost_packets() { drop 1 ip saddr != 10.0.0.100 numgen random mod 10 lt 6 && expect n1 unblock 1; }
incident_open_files() {
	prlimit --pid "${pids[3]}" --nofile=8: && later='n3 has too many open files' expect n3 prlimit --pid "${pids[3]}" --nofile=1024:
}
incident_small_mtu() { drop 3 meta length gt 1200 && expect 'n3.*(large packets|nothing answers)' unblock 3; }
incident_full_disk() { cp /dev/zero n2/other || expect 'n2.*(is full|no space)' rm n2/other; }
incident_nearly_full_disk() { fallocate -l $(($(df -B1 --output=avail n2 | tail -n 1) - 38000000)) n2/other && expect 'disk of n2 has only' rm n2/other; }
incident_hung_disk() { fsfreeze -f n1 && keep c put k v && expect 'n1.*not finish' fsfreeze -u n1; }
incident_memory_limit() { restart 3 --memory-limit 128MiB && fill 100 && expect 'memory limit of n3' restart 3; }
incident_expired_token() { token billing --ttl 2s && keep as billing get app/a && expect '10.0.0.100.*token:billing expired'; }
incident_revoked_token() { token old && c token revoke old && keep http old /v1/keys/app/a && expect '10.0.0.100.*revoked'; }
incident_missing_permission() { token web && keep http web /v1/keys/other && expect 'token:web.*permission'; }
incident_suspended_token() { token web && c token suspend web && keep http web /v1/keys/app/a && expect 'token:web.*suspended'; }
incident_rate_limit() { token web && c token set web --rate 2 && keep http web '/v1/keys/app/[1-9]' && expect 'token:web.*rate of 2'; }
incident_full_quota() {
	token web && c quota set app/ --max-keys 1 && c put app/a 1 && keep http web /v1/keys/app/b -X PUT -d 1
	expect 'token:web.*quota' c quota rm app/
}
incident_large_list() {
	token report && fill 10 && keep http report /v3/kv/range -d '{"key":"YXBwLw==","range_end":"YXBwMA=="}'
	await prints 'list +token:report +10.0.0.100 +app/' c doctor --keys
	c token create --role concord:telemetry >monitor && await prints 'token:report.*hidden' as monitor doctor --keys
	expect 'token:report.*large responses'
}
incident_stuck_watch() {
	token sleepy
	"$CONCORD" watch --prefix app/ --token-file sleepy >/dev/null &
	local watcher=$!
	await prints '"watches":1' c top --callers --once -o json
	kill -STOP $watcher && c bench put --prefix app/ --keys 10 --value-size 16KiB --rate 400 --duration 8s
	expect 'watch of token:sleepy from 10.0.0.100' kill -KILL $watcher
}
incident_failed_service() {
	c service register shop --id a --address 10.0.0.100 --port 1 --check tcp --check-interval 2s
	expect 'service shop' c service deregister shop a
}
incident_failed_job() {
	c queue add mails x
	"$CONCORD" queue work mails --max-attempts 1 -- false &
	expect 'queue "mails"' c del --prefix mails/ --yes
}
incident_lost_backups() {
	mkdir backups && c backup schedule "$PWD/backups" && mv backups away && keep c put k v
	expect 'backup' c backup schedule --off
}
incident_alarm() {
	http root /v3/maintenance/alarm -d '{"action":"ACTIVATE","alarm":"NOSPACE"}' && expect 'alarm NOSPACE' c alarm clear
}
