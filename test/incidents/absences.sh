# shellcheck shell=bash
# The incidents of the script run in which only a member itself knows why others cannot reach it.
# shellcheck disable=SC2154 # the script run sets pids

incident_client_listen_address() {
	sleep 6 && restart 3 --client-addr 127.0.0.1:2379 --client-advertise 10.0.0.3:2379
	finds client_port:n3 'n3 runs.*client port.*it listens at 127.0.0.1:2379' 'listen address'
	restart 3 && recovers
}
incident_peer_listen_address() {
	CONCORD_ENDPOINTS+=,10.0.0.3:2379
	ip -n n3 addr add 172.17.0.1/32 dev lo
	stop 3 && start 3 --peer-addr 172.17.0.1:2380 --peer-advertise 10.0.0.3:2380
	finds "$silent|address:n3" 'n3 listens at 172.17.0.1:2380' 'let it listen at its peer address'
	restart 3 && recovers
}
incident_hung_log_read() {
	CONCORD_ENDPOINTS+=,10.0.0.3:2379
	sleep 2 && stop 3
	# A lease blocks open(2) for 45 s.
	CONCORD=python3 launch 4 -c 'import fcntl, os, signal, sys
signal.signal(signal.SIGIO, signal.SIG_IGN)
fcntl.fcntl(os.open(sys.argv[1], os.O_RDWR), fcntl.F_SETLEASE, fcntl.F_WRLCK)
print("leased", flush=True)
signal.pause()' n3/data/wal/*.wal
	await grep leased n4.log
	start 3
	finds "$silent:n3" 'n3 does not respond.*still starting: reading the snapshot and the log' 'check its disk'
	stop 4 && recovers
}
incident_installed_join_firewall() {
	drop 4 tcp dport 2380 && join_cluster 4
	finds join:n4 'refused the new member n4.*10.0.0.4:2380: i/o timeout' 'open this TCP port'
	await grep 'open this TCP port' -i n4.log
	on 4 nft flush ruleset && join_cluster 4
	await grep 'n4 joined' n4.log
	recovers
}
incident_isolated_after_failed_start() {
	CONCORD_ENDPOINTS+=,10.0.0.3:2379
	sleep 2 && stop 3 && start 3 --log-level verbose
	finds member_failed:n3 'n3 has failed.*log-level' 'correct the setting'
	drop 3 ip saddr '{10.0.0.1,10.0.0.2}' && start 3
	finds "$silent:n3" 'n3 runs' firewall
	on 3 nft flush ruleset && recovers
}
prepare_removed_member_starts() { peers=n1=10.0.0.1:2380,n2=10.0.0.2:2380,n3=10.0.0.3:2380; }
incident_removed_member_starts() {
	peers+=,n4=10.0.0.4:2380
	start 4 && await grep 'serves clients' n4.log
	sleep 3 && c cluster remove n4
	await test ! -e "/proc/${pids[4]}"
	start 4 && sleep 15
	finds_nothing >found
}
incident_majority_unmounted() {
	stop 2 KILL && stop 3 KILL
	for i in 2 3; do mount -t tmpfs none n$i && start $i; done
	await prints 'next: check the mount' c doctor
	first no_majority 'n2 .*none in its directory.*n3 .*none in its directory' >found
	for i in 2 3; do stop $i && umount n$i; done
	start 2 && start 3 && recovers
}
incident_majority_routes() {
	CONCORD_ENDPOINTS+=,10.0.0.3:2379
	ip -n n2 route add blackhole 10.0.0.1 && ip -n n3 route add blackhole 10.0.0.0/30
	await first no_majority 'no majority.*(n2|n3) runs and answers this client, but cannot reach n1 .*invalid argument' >found
	grep 'next: .*check the routes' output
	ip -n n2 route flush type blackhole && ip -n n3 route flush type blackhole && recovers
}
prepare_learner_certificate() { use_peer_tls; }
incident_learner_certificate() {
	certify_machine 4 ca && start 4 && await grep 'serves clients' n4.log
	certify_machine 4 ca serverAuth && stop 4 && start 4
	finds 'learner|peer_port:n4' 'n4.*key usage' 'serverAuth and clientAuth'
	certify_machine 4 ca && recovers
}
incident_lost_subcommand() {
	sleep 2 && stop 3 && launch 3 --config concord.yaml
	dies_unheard 'unknown flag: --config'
	local alone=(on 3 "$CONCORD" doctor --endpoints 127.0.0.1:2379)
	prints 'ends with: concord: unknown flag' "${alone[@]}"
	prints 'no endpoint' "${alone[@]}" --archive report.zip && hides 'unknown flag' || return
	start 3 && recovers
}
incident_late_mount() {
	mount -t tmpfs -o mode=700 none n3/data && keep c put k v
	finds member_failed:n3 'n3 has failed.*directory' 'start n3 again'
	wait "${pids[3]}" || true
	umount n3/data && start 3 && recovers
	c doctor --since 5m >output
	hides 'probably killed'
}
incident_stale_hostport() {
	stop 3 && on 3 nft 'add table ip t; add chain ip t p { type nat hook prerouting priority -100; }'
	on 3 nft add rule ip t p tcp dport 2380 dnat to 172.17.0.9
	start 3
	finds peer_port:n3 'n3 runs.*peer port' 'NAT rules'
	on 3 nft flush ruleset && recovers
}
incident_zeroed_identity() {
	stop 3 KILL && shred -n 0 --zero --exact n3/data/member.json
	replaces_data
	grep 'member.json is damaged' found
}
