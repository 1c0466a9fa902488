# shellcheck shell=bash
# The incidents of the script run that follow a loss, or a mistake of an operator. The cluster of an
# incident whose name begins with installed_ comes from 'concord init --start' and 'concord join'.
# shellcheck disable=SC2154 # the script run sets pids

join_cluster() { launch "$1" join "$(c cluster invite | grep -o 'sk_concord_join_\S*')" --dir "n$1/member" --name "n$1"; }
install_cluster() {
	unset CONCORD_ENDPOINTS CONCORD_TOKEN_FILE
	launch 1 init n1/member --start --cluster test --name n1
	await grep Ctrl-C n1.log
	on 1 "$CONCORD" token create --profile "$PWD/n1/member" --name admin --role root --login | c login
	join_cluster 2 && join_cluster 3
}
take_image() { stop "$1" && cp -a "n$1/data" "n$1/image" && start "$1" && await prints '^3 of 3' c cluster status; }
boot_image() { rm -r "n$1/data" && mv "n$1/image" "n$1/data" && start "$1"; }
start_empty() { mv "n$1/data" "n$1/old" && start "$1"; }

incident_new_addresses() {
	for i in 1 2 3; do stop $i KILL && on $i ip addr flush dev eth0 && on $i ip addr add 10.0.0.2$i/24 dev eth0; done
	start 1 && start 2 && start 3
	export CONCORD_ENDPOINTS=10.0.0.21:2379
	finds address 'n1: its address has changed' 'new addresses too, restart them'
	prints "next: .* restart them with 'join" c cluster status
	for i in 2 3; do stop $i && seeds=$(grep -oP "'join: \K[^']+" advice) start $i; done
	recovers
}
incident_old_image() {
	take_image 3 && c put late 1 && c get late --endpoints 10.0.0.3:2379
	stop 3 && boot_image 3
	finds healed:n3 'n3: its data was older than what it had acknowledged' 'then delete /'
	rm -r "$(grep -o '/run/test/.*' advice)"
	recovers
	c get late --endpoints 10.0.0.3:2379
}
incident_lost_machine() {
	drop 3 && stop 3 KILL
	finds member_down:n3 'n3 has not responded' 'gone for good'
	follow 'cluster remove'
	first voters 'only . of 3 planned voters'
	if grep n3 output; then return 1; fi
	finds voters 'planned voters' 'start further members'
	start 4 && recovers
}
incident_two_clusters() {
	stop 1 KILL && stop 2 KILL && stop 3 KILL
	c cluster recover n1/data --yes && start 1
	export CONCORD_ENDPOINTS=10.0.0.1:2379
	await c put recovered 1
	finds voters 'only 1 of 3 planned voters' 'start further members'
	start 2 && start 3
	CONCORD_ENDPOINTS=10.0.0.2:2379 await prints 'next: end the conflict' c cluster status
	[ "$(grep -c 'Choose between two clusters' output)" = 1 ]
	finds cluster_conflict 'before the recovery.*last write here: 2.*there: 2' 'stop the members of one side'
	stop 2 && stop 3 && start_empty 2 && start_empty 3
	recovers
	c get recovered
}
incident_installed_lost_keys() {
	rm -r n3/member/keys
	finds keys:n3 'n3 cannot restart with its key files' "stop it, .*'concord join TOKEN'"
	stop 3
	finds member_down:n3 'n3 .*may prevent its start.*secret-file.*no such file' 'read its log'
	prints "'concord join' with the new token" on 3 env -C n3/member "$CONCORD" serve --config concord.yaml
	join_cluster 3 && recovers
}
incident_installed_little_memory() {
	for i in {1..70}; do head -c 1000000 /dev/zero | c put "app/$i" -; done
	CONCORD_MEMORY_LIMIT=64MiB join_cluster 4
	await grep 'n4 was started, but is not ready: the memory limit' n4.log
	finds memory:n4 'memory limit of learner n4' 'raise (its|the) limit'
	stop 4 && join_cluster 4 && recovers
}

schedule_backups() { mkdir -p "$1" && c backup schedule "$PWD/$1" && await prints kept c backup dump "$PWD/$1"; }
write_late() { await c put late 1 && await prints '"late"' c backup dump "$PWD/backups"; }

incident_old_images() {
	schedule_backups backups
	for i in 3 2 1; do stop $i && cp -a n$i/data n$i/image; done
	start 1 && start 2 && start 3 && write_late
	stop 1 KILL && stop 2 KILL && stop 3 KILL
	boot_image 1 && boot_image 2 && boot_image 3
	finds lost_writes 'backups .* that this cluster lacks' 'read them'
	follow 'backup dump' >lost.jsonl
	grep '"late"' lost.jsonl | c load -
	c get late
}
incident_hung_backups() {
	mount_disk n4 && schedule_backups n4/backups
	fsfreeze -f n4 && keep c put k v
	expect backups 'backups.*not respond' 'check the storage' fsfreeze -u n4
}

# restore_cluster SOURCE MACHINE... follows the guide: n1 restores the backup, and the machines join
# it.
restore_cluster() {
	local i token
	for i in 1 "${@:2}"; do mv "n$i/member/data" "n$i/old"; done
	rm n1.log && launch 1 init n1/member --start --cluster test --restore "$PWD/$1"
	await grep Ctrl-C n1.log
	token=$(on 1 "$CONCORD" cluster invite --machines 2 --profile "$PWD/n1/member" | grep -o 'sk_concord_join_\S*')
	for i in "${@:2}"; do launch "$i" join "$token" --dir "n$i/member"; done
	await c login --refresh --yes
	await prints '^3 of 3' c cluster status
}
incident_installed_newer_backups() {
	schedule_backups backups
	await c login --refresh --yes
	stop 1 && write_late
	stop 2 KILL && stop 3 KILL
	prints 'is NEWER than this member' on 1 "$CONCORD" cluster recover n1/member/data
	grep 'To keep them' output >found
	restore_cluster backups 2 3
	c get late
}
incident_installed_replaced_machine() {
	c backup create old.backup
	stop 3 && c cluster remove n3 && join_cluster 4
	await prints '^3 of 3' c cluster status
	stop 1 KILL && stop 2 KILL && stop 4 KILL
	restore_cluster old.backup 2 4
	on 4 "$CONCORD" cluster status --profile "$PWD/n4/member" -o value >found
}
incident_deleted_directory() {
	await rm -r n3/data # it fails if the member creates a file meanwhile
	keep c put k v
	finds 'disk_writes|member_fault|member_failed:n3' 'n3.*data directory was deleted' 'move it back'
	wait "${pids[3]}" || true
	finds member_failed:n3 'n3 .*start this member again' 'start n3 again'
	touch repaired && start 3 && recovers
}
incident_own_certificate() {
	c tls ca && c tls server peer --host 10.0.0.3
	stop 3 && start 3 --peer-tls-ca tls/ca.pem --peer-tls-cert tls/peer.pem --peer-tls-key tls/peer.key
	expect other_secret:n3 'n3 has its own peer certificate' 'same peer TLS settings' restart 3
}
incident_loopback_client() {
	restart 3 --client-addr 127.0.0.1:2379
	expect client_port:n3 'n3 advertises the client address' 'a client address of its network' restart 3
}
incident_other_name() {
	stop 3 && start 3 --cluster other --data-dir n3/other --bootstrap-expect 1
	expect other_secret:n3 'n3 have different .*cluster names' 'compare their settings' restart 3
}
incident_wrong_client_address() {
	sleep 10 # the members test each other's client ports
	stop 3 KILL && start 3 --client-advertise 10.0.0.4:2379
	await prints 'client port' c doctor
	first client_port:n3 'n3 runs.*client port'
	finds client_port:n3 'n3 runs.*10.0.0.4:2379' 'correct --client-advertise of n3'
	restart 3 && recovers
}
forget_neighbors() { for i in 1 2; do on $i ip neigh flush all; done; }
release_address() { on 4 ip addr del 10.0.0.3/24 dev eth0 && on 3 nft flush ruleset && forget_neighbors; }
incident_duplicate_address() {
	sleep 6 # the members note each other's hardware addresses
	on 4 ip addr add 10.0.0.3/24 dev eth0
	# Machine 4 wins each race for the address.
	on 3 nft 'add table arp t; add chain arp t out { type filter hook output priority 0; policy drop; }'
	forget_neighbors
	expect address_taken 'another machine uses the IP address 10.0.0.3 of n3' 'another IP address' release_address
}

# hold_peer_port GREETING replaces n3 by a program that sends GREETING on each connection.
hold_peer_port() {
	sleep 10 # the members test each other's client ports
	stop 3
	CONCORD=python3 launch 3 -c '
import collections, contextlib, socket, sys
server, recent = socket.create_server(("", 2380)), collections.deque(maxlen=200)
while True:
    recent.append(server.accept()[0])
    with contextlib.suppress(OSError):
        recent[-1].send(sys.argv[1].encode())' "$1"
	finds "$silent:n3" 'n3.*another program|another program.*n3' 'stop the .*program.*start n3 again'
	restart 3 && recovers
}
incident_foreign_program() { hold_peer_port 'HTTP/1.1 400 Bad Request'; }
incident_silent_program() { hold_peer_port ''; }
incident_removed_by_mistake() {
	sleep 2 && c cluster remove n3
	finds voters 'n3 was removed at .* while it was running.*only as a new one' 'empty data director'
	wait "${pids[3]}" || true
	start_empty 3 && recovers
}
incident_installed_shutdown_hook() {
	sleep 2 && c cluster leave --profile test --endpoints https://10.0.0.3:2379
	finds voters 'n3 was removed at .* while it was running.*only as a new one' 'concord cluster invite'
	stop 3 || true # the process can have ended
	join_cluster 3 && recovers
}
incident_full_backups() {
	mount -o remount,size=8m n4 && schedule_backups n4/backups
	cp /dev/zero n4/other || keep c put k v
	expect backups 'storage of the backups is full' 'enlarge it' mount -o remount,size=400m n4
}

# fails_to_start PATTERN FLAG... starts n3 with further flags. The variable remedy is the advice.
fails_to_start() {
	sleep 2 && stop 3 && start 3 "${@:2}"
	wait "${pids[3]}" || true
	finds member_failed:n3 "n3 has failed .cannot start: .*$1" "${remedy:-correct the setting}.*start n3 again"
	start 3 && recovers
}
incident_misspelled_setting() { echo 'log-levl: info' >n3.yaml && fails_to_start 'unknown name log-levl' --config n3.yaml; }
incident_missing_certificate() { fails_to_start 'tls-cert.*no such file' --tls-cert gone.pem --tls-key gone.key; }
incident_taken_port() { remedy='free the port' fails_to_start 'address already in use' --client-addr :2380; }
incident_foreign_address() { fails_to_start 'client-addr.*cannot assign' --client-addr 10.0.0.33:2379; }
incident_installed_misspelled_setting() {
	c login --refresh # the profile needs the addresses of the other members
	sleep 2 && stop 1 && sed -i '1i log-levl: info' n1/member/concord.yaml
	prints 'unknown setting' on 1 env -C n1/member "$CONCORD" serve --config concord.yaml
	finds member_failed:n1 'n1 has failed .*unknown name log-levl' 'correct the setting'
	cd n1/member && sed -i 1d concord.yaml && launch 1 serve --config concord.yaml && recovers
}
incident_unmounted_volume() {
	stop 3 && start_empty 3 && sleep 40
	finds empty_start:n3 'n3 has started without its data' 'volume is mounted'
	stop 3 && mv n3/data n3/covered && mv n3/old n3/data && start 3
	recovers
}
incident_purged_backups() {
	schedule_backups backups && sleep 3 && rm backups/*/full/* && keep c put k v
	finds lost_backups 'has lost the full backup' 'stop what deletes files'
	await prints kept c backup dump "$PWD/backups"
}

# replaces_data starts n3, which must move its damaged data aside and copy that of the others.
replaces_data() {
	start 3
	finds healed:n3 'n3: it replaced its damaged data' 'check its disk, and then delete /'
	rm -r "$(grep -o '/run/test/.*' advice)"
	recovers
	c get kept --endpoints 10.0.0.3:2379
}
incident_empty_identity() { stop 3 KILL && truncate -s 0 n3/data/member.json && replaces_data; }
prepare_wal_compressed() { list_peers; }
incident_wal_compressed() { stop 3 && gzip -1 n3/data/wal/* && replaces_data; }

# outgrow_log writes until n3 has deleted the beginning of its log, so that it needs its snapshot.
outgrow_log() {
	local segments=(n3/data/wal/0*)
	c cluster retention --time 2s
	for _ in {1..30}; do if [ -e "${segments[0]}" ]; then fill 10; fi; done
	await test ! -e "${segments[0]}"
}
incident_lost_snapshot() { outgrow_log && stop 3 KILL && rm n3/data/snap/* && replaces_data; }
incident_snapshot_bitrot() {
	outgrow_log && stop 3
	for file in n3/data/snap/*; do echo damage | dd of="$file" bs=1 seek=1000 conv=notrunc; done
	replaces_data
}
incident_wal_deleted() { stop 3 && rm n3/data/wal/* && replaces_data; }
incident_open_wal_deleted() { rm n3/data/wal/* && restart 3 && does_no_harm; }
incident_stray_wal_copy() {
	local logs=(n3/data/wal/*.wal)
	stop 3 && cp "${logs[0]}" "${logs[0]%.wal} (copy).wal" && start 3
	does_no_harm
}
incident_installed_healthy() { does_no_harm; }
prepare_healthy_busy() { use_s3; }
incident_healthy_busy() {
	serve_s3 'http-request return status 200 if { path /health }' && register_at 10.0.0.4
	token web && keep http web /v1/keys/app/a -X PUT -d 1
	for i in 3 2 1; do restart $i; done
	does_no_harm
}
incident_wal_zero_block() {
	local logs=(n3/data/wal/*.wal)
	head -c 100000 /dev/urandom | http root '/v1/keys/app/[1-10]' -X PUT --data-binary @-
	sleep 2 && stop 3 KILL
	dd if=/dev/zero of="${logs[0]}" bs=4096 seek=100 count=1 conv=notrunc
	start 3
	finds healed:n3 'n3: it replaced its damaged data.*wal is damaged at byte' 'check its disk, and then delete /'
	sed -i '/^  next: /q' output # keeps the first finding
	hides 'the last error in its log'
	rm -r "$(grep -o '/run/test/.*' advice)"
	recovers
	c get kept --endpoints 10.0.0.3:2379
}
