# shellcheck shell=bash
# The incidents of the script run that concern names, addresses, load balancers and S3.
# shellcheck disable=SC2154 # the script run sets silent

# publish NUMBER... replaces the DNS records. The last digit of an address is that of its machine.
publish() {
	for i in "$@"; do echo "10.0.0.$i n${i: -1}.corp.test"; done >records
	if [ -e dnsmasq.pid ]; then
		kill -HUP "$(cat dnsmasq.pid)"
	else
		dnsmasq -C /dev/null --user=root --no-resolv --no-hosts --local=/test/ --addn-hosts="$PWD/records" --pid-file="$PWD/dnsmasq.pid"
	fi
}
use_host_names() { publish 1 2 3 && export peers=n1=n1.corp.test:2380,n2=n2.corp.test:2380,n3=n3.corp.test:2380; }

# balance LINE... runs HAProxy on machine 4, and replaces an earlier one. The port stays open
# meanwhile, because a refused connection would replace the cause in a finding.
balance() {
	local earlier=${pids[4]:-}
	printf '%s\n' global 'maxconn 200' 'listen front' 'bind :2379' 'timeout connect 2s' "$@" >haproxy.cfg
	CONCORD=haproxy launch 4 -db -f haproxy.cfg
	await prints ":2379 .*pid=${pids[4]}," on 4 ss -ltnp
	if [ -n "$earlier" ]; then kill "$earlier" && { wait "$earlier" || true; }; fi
}
balanced() { http root "$@" --connect-to ::10.0.0.4:; }
add_bridge() { on 3 ip link add docker0 up multicast off type bridge && on 3 ip addr add "$1" dev docker0; }

prepare_deleted_record() { use_host_names; }
incident_deleted_record() {
	publish 1 2 && stop 3 && start 3
	finds "$silent|resolver" 'n3.corp.test.*no such host' 'DNS record'
	publish 1 2 3 && recovers
}
prepare_stale_record() { use_host_names; }
incident_stale_record() {
	stop 3 && on 3 ip addr flush dev eth0 && on 3 ip addr add 10.0.0.23/24 dev eth0 && start 3
	finds "$silent:n3" 'n3 .*leads to 10.0.0.3, but it connects from 10.0.0.23' 'update its DNS record'
	publish 1 2 23 && recovers
}
incident_advertised_bridge() {
	add_bridge 172.17.0.1/16 && stop 3 && start 3 --peer-advertise 172.17.0.1:2380
	finds "$silent|unused_address:n3" 'n3.*172.17.0.1' '--peer-advertise of n3'
	restart 3 && recovers
}
incident_loopback_peer_port() {
	stop 3 && start 3 --peer-addr 127.0.1.1:2380 --peer-advertise 10.0.0.3:2380
	CONCORD_ENDPOINTS+=,10.0.0.3:2379
	finds "$silent|address:n3" 'n3 listens at 127.0.1.1:2380' 'let it listen at its peer address'
	restart 3 && recovers
}
incident_overlapping_route() {
	CONCORD_ENDPOINTS+=,10.0.0.3:2379
	add_bridge 10.0.0.14/28
	finds "$silent:n3" 'n3.*answers this client' routes
	on 3 ip link del docker0 && recovers
}
incident_same_name() {
	start 4 --name n3
	expect duplicate_name:n3 'two running members have the name n3' 'another name' restart 4
}
incident_read_only_disk() {
	sleep 2 && stop 3 && mount -o remount,ro n3 && start 3
	finds member_failed:n3 'n3 has failed.*read-only file system' 'the file system of n3'
	mount -o remount,rw n3 && start 3 && recovers
}
incident_proxy_header() {
	balance 'server n1 10.0.0.1:2379 send-proxy' && keep balanced /v1/keys/kept
	expect refusals '10.0.0.4.*PROXY protocol' 'turn the PROXY protocol off' balance 'server n1 10.0.0.1:2379'
	balanced /v1/keys/kept
}
open_watches() { for _ in {1..25}; do balanced '/v1/watch?prefix=app/' & done; }
prepare_shared_address() { flags+=(--max-connections-per-address 20); }
incident_shared_address() {
	balance 'server n1 10.0.0.1:2379' && open_watches
	keep balanced /v1/keys/kept # a single burst of refusals is no finding
	finds refusals '10.0.0.4.*max-connections-per-address' 'raise.* limit'
	for i in 1 2 3; do restart $i --max-connections-per-address 100; done
	open_watches && balanced /v1/keys/kept && recovers
}

# use_s3 puts an S3 server behind HAProxy, which can refuse requests in its place.
use_s3() {
	certify_machines && access_key OLDKEY
	"$FAKES/fakes3" 10.0.0.100:9000 n100.pem n100.key &
	serve_s3
	flags+=(--backup-s3-endpoint http://10.0.0.4:2379 --backup-s3-region us-east-1 --backup-s3-credentials credentials)
	flags+=(--backup-to s3://backups/prod)
}
access_key() { printf '[default]\naws_access_key_id = %s\naws_secret_access_key = unchecked\n' "$1" >credentials; }
serve_s3() { balance 'mode http' 'server s3 10.0.0.100:9000 ssl verify none' "$@"; }

# refuse_s3 STATUS CODE [CONDITION] also takes the variable message.
refuse_s3() {
	local body="<Error><Code>$2</Code><Message>${message:-No.}</Message></Error>"
	serve_s3 "http-request return status $1 content-type text/xml string '$body' ${3:-}"
	keep c put k v
}
prepare_replaced_access_key() { use_s3; }
incident_replaced_access_key() {
	refuse_s3 403 InvalidAccessKeyId 'unless { hdr_sub(authorization) NEWKEY }'
	expect backups 'backups rejects the credentials' 'correct the S3 credentials' access_key NEWKEY
}
prepare_deleted_bucket() { use_s3; }
incident_deleted_bucket() { refuse_s3 404 NoSuchBucket && expect backups 'bucket of the backups does not exist' 'create it' serve_s3; }
prepare_bucket_policy() { use_s3; }
incident_bucket_policy() {
	refuse_s3 403 AccessDenied 'if METH_PUT' && expect backups 'backups.*AccessDenied' 'policy of the bucket' serve_s3
}
prepare_s3_no_list() { use_s3; }
incident_s3_no_list() {
	refuse_s3 403 AccessDenied 'if { url_param(list-type) -m found }' && c cluster move-leader n2
	expect backups 'backups fail: list s3://backups/prod.*AccessDenied' 'policy of the bucket' serve_s3
}
prepare_s3_no_delete() {
	use_s3
	flags+=(--backup-interval 1m --backup-keep-all 1m --backup-keep-daily 0 --backup-keep-weekly 0 --backup-keep-monthly 0)
}
incident_s3_no_delete() {
	refuse_s3 403 AccessDenied 'if METH_DELETE'
	sleep 100 # the first backup expires after two minutes
	expect backups 'backups fail: delete the expired object.*AccessDenied' 'policy of the bucket' serve_s3
}
prepare_s3_certificate() { use_s3 && flags+=(--backup-s3-endpoint https://10.0.0.100:9000 --backup-s3-ca ca.pem); }
incident_s3_certificate() {
	authority other && restart 1 --backup-s3-ca other.pem && c cluster move-leader n1
	finds backups 'reject the certificate of the storage' 'its CA with backup-s3-ca'
	restart 1 && recovers
}
prepare_bucket_region() { use_s3; }
incident_bucket_region() {
	refuse_s3 400 AuthorizationHeaderMalformed 'unless { hdr_sub(authorization) eu-west-1 }'
	finds backups 'bucket of the backups is in another region' 'correct backup-s3-region'
	for i in 1 2 3; do restart $i --backup-s3-region eu-west-1; done
	recovers
}
prepare_egress_proxy() { prepare_s3_certificate; }
incident_egress_proxy() {
	balance 'mode http' 'http-request deny'
	NO_PROXY=none no_proxy=none HTTPS_PROXY=http://10.0.0.4:2379 restart 1 && c cluster move-leader n1
	finds backups 'an HTTP proxy blocks the backups' 'the storage in NO_PROXY'
	NO_PROXY=10.0.0.100 HTTPS_PROXY=http://10.0.0.4:2379 restart 1 && recovers
}
prepare_silent_resolver() { use_host_names; }
incident_silent_resolver() {
	kill -STOP "$(cat dnsmasq.pid)" && stop 3 && start 3
	finds "$silent|resolver" 'n3.*lookup' 'name servers|resolver'
	kill -CONT "$(cat dnsmasq.pid)" && recovers
}
prepare_upload_limit() { use_s3; }
incident_upload_limit() { refuse_s3 413 EntityTooLarge 'if METH_PUT' && expect backups 'refuses large uploads' 'raise the limit' serve_s3; }
prepare_storage_clock() { use_s3; }
incident_storage_clock() { refuse_s3 403 RequestTimeTooSkewed && expect backups 'clock of the storage' 'synchronize the clocks' serve_s3; }
prepare_s3_file_missing() { use_s3; }
incident_s3_file_missing() {
	restart 3 --backup-s3-credentials n3/credentials
	await c cluster move-leader n3
	keep c put k v
	finds backups 'backup.*credentials for S3.*no such file' 'check the backup settings'
	cp credentials n3 && recovers
}
prepare_s3_signature() { use_s3; }
incident_s3_signature() {
	refuse_s3 403 SignatureDoesNotMatch
	expect backups 'backups rejects the signature' 'let no proxy change the headers' serve_s3
}
session_token() { access_key KEY && echo "aws_session_token = $1" >>credentials; }
prepare_s3_session() { use_s3 && session_token old; }
incident_s3_session() {
	refuse_s3 400 ExpiredToken 'unless { hdr(x-amz-security-token) new }'
	expect backups 'backups rejects the credentials.*ExpiredToken' 'correct the S3 credentials' session_token new
}

# add_sidecar sends the peer connections from and to n3 through an HTTP proxy on its machine.
add_sidecar() {
	printf '%s\n' global 'maxconn 200' 'listen mesh' 'bind :15006' 'mode http' 'server n3 127.0.0.1:2380' >sidecar.cfg
	on 3 haproxy -D -f sidecar.cfg
	for hook in prerouting output; do
		on 3 nft "add table ip t; add chain ip t $hook { type nat hook $hook priority -100; }"
		on 3 nft add rule ip t $hook ip daddr 10.0.0.0/24 tcp dport 2380 dnat to 10.0.0.3:15006
	done
}
incident_mesh_sidecar() {
	CONCORD_ENDPOINTS+=,10.0.0.3:2379
	stop 3 && add_sidecar && start 3
	finds "$silent:n3" 'n3.*another program.*answers this client' 'the firewall and the link of n3'
	unblock 3 && recovers
}
prepare_s3_console() { use_s3; }
incident_s3_console() {
	serve_s3 'http-request return status 200 content-type text/html string <html></html>' && keep c put k v
	finds backups 'storage of the backups does not answer like S3' 'lead to the S3 API'
	serve_s3 && await c doctor
}
prepare_s3_quota() { use_s3; }
incident_s3_quota() { refuse_s3 403 QuotaExceeded 'if METH_PUT' && expect backups 'backups is full.*QuotaExceeded' 'enlarge it' serve_s3; }
prepare_s3_kms() { use_s3; }
incident_s3_kms() {
	refuse_s3 400 KMS.DisabledException 'if METH_PUT' && expect backups 'backups.*KMS.DisabledException' writable serve_s3
}
prepare_s3_slowdown() { use_s3; }
incident_s3_slowdown() { refuse_s3 503 SlowDown 'if METH_PUT' && expect backups 'backups.*SlowDown' writable serve_s3; }
prepare_s3_profile() { use_s3; }
incident_s3_profile() {
	sed -i s/default/backup/ credentials
	for i in 3 2 1; do restart $i; done
	keep c put k v
	finds backups 'backup.*the section .default.' 'check the backup settings'
	sed -i s/backup/default/ credentials && recovers
}
prepare_object_lock() { use_s3; }
incident_object_lock() {
	refuse_s3 400 InvalidRequest 'if METH_PUT !{ req.hdr_names -m sub content-md5 x-amz-checksum- }'
	c put late 1
	await prints '"late"' c backup dump s3://backups/prod \
		--s3-endpoint http://10.0.0.4:2379 --s3-region us-east-1 --s3-credentials credentials
	does_no_harm
}
incident_advertised_vip() {
	balance 'bind :2380' 'server n1 10.0.0.1:2380' 'server n2 10.0.0.2:2380'
	stop 3 && set_address 3 13 && start 3 --peer-advertise 10.0.0.4:2380
	finds "$silent:n3" 'n3 runs.*10.0.0.4:2380 is member' 'leads to another member.*--peer-advertise of n3'
	restart 3 --peer-advertise 10.0.0.13:2380 && recovers
}

prepare_s3_path_style() { use_s3; }
incident_s3_path_style() {
	message='Use virtual hosted style.' refuse_s3 403 SecondLevelDomainForbidden 'if { path_beg /backups }'
	expect backups 'demands virtual-hosted addresses' 'allow path-style requests' serve_s3
}

prepare_s3_redirect() { use_s3; }
incident_s3_redirect() {
	serve_s3 'http-request redirect prefix https://10.0.0.100:9000 code 308' && keep c put k v
	finds backups 'redirects to https://10.0.0.100:9000' 'set backup-s3-endpoint'
	for i in 3 2 1; do restart $i --backup-s3-endpoint https://10.0.0.100:9000 --backup-s3-ca ca.pem; done
	c put late 1
	await prints '"late"' c backup dump s3://backups/prod \
		--s3-endpoint https://10.0.0.100:9000 --s3-ca ca.pem --s3-region us-east-1 --s3-credentials credentials
	recovers
}
prepare_s3_disk_full() { use_s3; }
incident_s3_disk_full() {
	refuse_s3 507 XMinioStorageFull 'if METH_PUT'
	expect backups 'backups is full.*XMinioStorageFull' 'enlarge it' serve_s3
}
prepare_s3_account_off() { use_s3; }
incident_s3_account_off() {
	refuse_s3 403 AllAccessDisabled
	expect backups 'backup.*AllAccessDisabled' 'remove the cause in the error' serve_s3
}
prepare_s3_waf() { use_s3; }
incident_s3_waf() {
	serve_s3 'http-request return status 403 content-type text/html string <html>Rejected</html> if METH_PUT' && keep c put k v
	expect backups 'a proxy or firewall seems to block the backups.*403 without an S3 error' 'let it pass the requests' serve_s3
}

# Doctor shows the wrong address, but not the name. The file is only a possible cause in its advice.
prepare_hosts_override() { use_host_names; }
incident_hosts_override() {
	printf '%s\n' '127.0.0.1 localhost' '10.0.0.51 n1.corp.test' '10.0.0.52 n2.corp.test' >hosts
	wrap overridden unshare --mount sh -c "'mount --bind hosts /etc/hosts && exec \"\$@\"'" -
	stop 3 && CONCORD=./overridden start 3
	finds peer_port:n3 'n3 can connect to no other.*10.0.0.5[12], but it connects from' '/etc/hosts of n3'
	echo '127.0.0.1 localhost' >hosts && recovers
}
incident_proxy_strips_auth() {
	local proxy=('mode http' 'server n1 10.0.0.1:2379')
	balance "${proxy[@]}" 'http-request del-header Authorization' && keep balanced /v1/keys/kept
	# Doctor names the missing credentials. The proxy is only a possible cause in its advice.
	expect refusals '10.0.0.4.*no credentials' 'let no proxy drop the header Authorization' balance "${proxy[@]}"
	balanced /v1/keys/kept
}
