# shellcheck shell=bash
# The incidents of the script run whose finding combines the evidence of several examinations.

incident_old_etcd_dir() {
	mkdir -p n3/etcd/member/snap && touch n3/etcd/member/snap/db
	sleep 2 && restart 3 --data-dir n3/etcd
	finds empty_start:n3 'n3 has started without its data.*n3/etcd holds data of etcd' 'check its setting data-dir'
	restart 3 && recovers
}
prepare_failed_renewal() { use_client_tls; }
incident_failed_renewal() {
	redate n3 yesterday '20 seconds' && restart 3 && await https 3
	cp n2.key n3.key && keep https 3
	finds certificate_expired:n3 'has expired.*private key does not match' 'correct the files'
	certify_machine 3 ca
	await https 3
	recovers
}
incident_installed_join_with_taken_name() {
	c cluster invite | grep -o 'sk_concord_join_\S*' >invitation
	prints n3 on 4 "$CONCORD" join "$(cat invitation)" --dir n4/other --name n3
	finds join:n3 'refused the new member n3' name
	local refused=$SECONDS
	join_cluster 4 && recovers
	((SECONDS < refused + 50)) # the finding would expire after 75 s
}
