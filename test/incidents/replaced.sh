# shellcheck shell=bash
# The incidents of the script run in which an old member returns after a restore. A second old
# member with its data would revive the old cluster.

# restore_elsewhere replaces the cluster with n4. The old members keep their data directories.
restore_elsewhere() {
	c backup create backup
	stop 1 KILL && stop 2 KILL && stop 3 KILL
	c backup restore backup --data-dir n4/data --name n4 --peers n4=10.0.0.4:2380
	export seeds=10.0.0.1:2380,10.0.0.4:2380 CONCORD_ENDPOINTS=10.0.0.4:2379
	start 4 && await c put restored 1
}

# warns_first matches a warning in the file output that precedes all advice to start a member.
warns_first() { grep -oiE 'start n2|start the members|the start|start no member' output | sed -n 1p | grep 'no member'; }

incident_replaced_cluster() {
	restore_elsewhere
	drop 1 ip saddr 10.0.0.4 && drop 4 ip saddr 10.0.0.1 && start 1
	await first no_majority 'no majority' --endpoints 10.0.0.1:2379 >found
	prints 'no majority' c doctor --endpoints 10.0.0.1:2379
	warns_first
	prints 'no majority' c cluster status --endpoints 10.0.0.1:2379
	warns_first
	start 2 --snapshot-count 5
	await prints 'n2 failed to start' on 2 "$CONCORD" doctor --endpoints 10.0.0.2:2379
	warns_first
}
incident_conflict_after_restore() {
	restore_elsewhere
	start 1
	finds cluster_conflict 'another cluster has the same name' 'start them with --rejoin'
	stop 1
	for i in 1 2 3; do
		if grep 'rename their data directories' advice; then mv n$i/data n$i/old; fi
		start $i --rejoin
	done
	for i in 1 2 3; do await c get restored --endpoints 10.0.0.$i:2379; done
	recovers
}
incident_systemd_conflict_after_restore() {
	local rename='mv /var/lib/concord/test /var/lib/concord-old'
	inside 1 'concord backup create /run/backup'
	for i in 1 2 3; do inside $i 'systemctl stop concord'; done
	inside 1 "$rename; concord init --start --cluster test --restore /run/backup"
	export CONCORD_ENDPOINTS=10.0.0.1:2379
	await c put restored 1
	restart_service 2
	finds cluster_conflict 'another cluster has the same name.*writes are rejected' 'rename their data directories'
	for i in 2 3; do inside $i "systemctl stop concord; $rename"; done
	for i in 2 3; do add_settings $i 'rejoin: true' && restart_service $i; done
	for i in 2 3; do await c get restored --endpoints 10.0.0.$i:2379; done
	recovers
}
