# shellcheck shell=bash
# The incidents of the script run in which members are added, placed or started wrongly.
# shellcheck disable=SC2154 # the script run sets silent

list_peers() { export peers=n1=10.0.0.1:2380,n2=10.0.0.2:2380,n3=10.0.0.3:2380; }

incident_restart_loop() {
	for _ in {1..3}; do restart 3; done
	finds restarts:n3 'n3 has started 4 times' 'find what stops it'
	recovers
}
swap_volumes() {
	stop 2 || true # the process has ended if the volumes were swapped
	stop 3 || true
	mv n2/data spare && mv n3/data n2 && mv spare n3/data && start 2 && start 3
}
prepare_swapped_volumes() { list_peers; }
incident_swapped_volumes() {
	sleep 2 && swap_volumes
	await first no_majority 'data directory of member "n.", not of.*its own directory' >found
	swap_volumes && recovers
}
incident_missing_unit() { fails_to_start 'election-timeout has an invalid value' --election-timeout 5000; }
incident_installed_second_init() {
	stop 3 && rm -r n3/member && CONCORD_PROFILE_DIR=$PWD/n3 launch 3 init n3/member --start --cluster test --name n3
	finds other_secret:n3 'n3 have different cluster secrets' 'a second cluster.*move its directory away'
	stop 3 && mv n3/member n3/old && join_cluster 3 && recovers
}
prepare_unstarted_member() { list_peers; }
incident_unstarted_member() {
	stop 3 && c cluster remove n3 && c cluster add 10.0.0.44:2380 --name n4
	finds learner:n4 'n4 .*10.0.0.44.*never completed a start' 'remove n4, and add it again'
	c cluster remove n4 && c cluster add 10.0.0.4:2380 --name n4
	peers=${peers/n3=10.0.0.3/n4=10.0.0.4} start 4 && recovers
}
incident_installed_expired_invitation() {
	c cluster invite --ttl 2s | grep -o 'sk_concord_join_\S*' >invitation && sleep 3
	keep on 4 "$CONCORD" join "$(cat invitation)" --dir n4/other --name n4
	finds client_errors '10.0.0.4.*the join token expired' 'cluster invite'
	touch repaired && join_cluster 4
	await grep Ctrl-C n4.log
	recovers
}
incident_shared_zone() {
	restart 1 --zone a && restart 2 --zone b && restart 3 --zone b
	await first zones 'the loss of zone b would stop.*three zones' >found
	restart 3 --zone c && recovers
}
incident_unused_spare() {
	c cluster autopilot --enabled=false && start 4
	await prints n4 c cluster members
	stop 3 KILL
	finds member_down:n3 'n3 .*the autopilot is off' 'start n3 again'
	start 3 && recovers
}
incident_join_at_client_port() {
	seeds=10.0.0.1:2379 start 4
	expect refusals '10.0.0.4.*it uses TLS' 'the peer port in its setting join' restart 4
}
prepare_join_at_tls_port() { use_client_tls && certify_machine 4 ca; }
incident_join_at_tls_port() {
	seeds=10.0.0.1:2379 start 4
	expect refusals '10.0.0.4.*it is a member' 'the peer port in its setting join' restart 4
}
prepare_renamed_host() { list_peers; }
incident_renamed_host() { fails_to_start 'peers does not contain this member' --name db-3; }
incident_partial_copy() {
	sleep 2 && stop 3 && mv n3/data n3/old && mkdir n3/data && cp -a n3/old/*/ n3/data && start 3
	finds member_failed:n3 'n3 has failed .*no member.json: restore that file' 'remove this cause'
	stop 3 || true # the process can have ended
	cp -an n3/old/. n3/data && start 3 && recovers
}
prepare_changed_port() { list_peers; }
incident_changed_port() {
	CONCORD_ENDPOINTS+=,10.0.0.3:2379
	stop 3 && start 3 --peer-addr :2390
	finds "$silent|address:n3" 'n3 listens at :2390, but its peer address is 10.0.0.3:2380' 'listen at its peer address'
	restart 3 && recovers
}
incident_never_vote() {
	start 4 --never-vote
	await prints n4 c cluster members
	stop 3 && c cluster remove n3
	finds voters 'n4 has the setting never-vote' 'restart it without this setting'
	restart 4 && recovers
}
incident_replacement_with_other_secret() {
	stop 3 && c cluster remove n3 && c init other && start 4 --secret-file other/secret
	CONCORD_ENDPOINTS+=,10.0.0.4:2379
	finds voters 'planned voters.*10.0.0.4' 'correct its cluster name, secret'
	await prints '10.0.0.4:2379 is still starting.*10.0.0.1:2380 has another secret' c doctor
	restart 4 && recovers
}
prepare_forgotten_peers() { list_peers; }
incident_forgotten_peers() {
	CONCORD_ENDPOINTS+=,10.0.0.3:2379
	stop 3 && launch 3 serve --env prod --name n3 --data-dir n3/data --insecure --root-token-file root --client-addr :2379
	finds "$silent:n3" 'n3 runs.*started without their addresses' 'start it with --peers'
	restart 3 && recovers
}
prepare_renamed_zones() { flags+=(--zone dc%); }
incident_renamed_zones() {
	c cluster autopilot --leader-zone dc1 && restart 1 --zone eu1
	await first zones 'no voter is in the leader zone dc1.*leader-zone' >found
	c cluster autopilot --leader-zone eu1 && recovers
}

# fails_unheard PATTERN FLAG... starts n3 with flags that also prevent its report to the voters.
fails_unheard() {
	sleep 2 && stop 3 && start 3 "${@:2}"
	finds member_down:n3 'n3 .*connection refused' 'run doctor on its machine'
	await prints "n3 failed to start.*$1" on 3 "$CONCORD" doctor
	grep 'next: remove the cause of this failed start' output
	start 3 && recovers
}
incident_renamed_cluster() { fails_unheard 'correct the cluster name' --cluster other; }
prepare_key_as_authority() { use_peer_tls; }
incident_key_as_authority() { fails_unheard 'peer-tls-ca' --peer-tls-ca ca.key; }
incident_installed_empty_settings() {
	sleep 2 && stop 3 && cd n3/member && mv concord.yaml good.yaml && touch concord.yaml || return
	prints 'would start a new cluster' on 3 timeout 10 "$CONCORD" serve --config concord.yaml
	finds member_down:n3 'n3 .*connection refused' 'run doctor on its machine'
	prints 'failed to start.*settings file .* is empty' on 3 "$CONCORD" doctor
	mv good.yaml concord.yaml && launch 3 serve --config concord.yaml && recovers
}

# The member needs no repair, because it joins again.
prepare_nested_copy() { list_peers; }
incident_nested_copy() {
	sleep 2 && stop 3 && mv n3/data n3/old && mkdir n3/data && cp -a n3/old n3/data/data && start 3
	finds empty_start:n3 'n3 has started without its data.*in the subdirectory "data"' 'check its setting data-dir'
	recovers
	prints '^yes$' c get kept --endpoints 10.0.0.3:2379
	diff -r n3/old n3/data/data
}
