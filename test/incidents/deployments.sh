# shellcheck shell=bash
# The incidents of the script run that follow a change to a deployment. systemd.sh has the machines.
# shellcheck disable=SC2154 # systemd.sh sets settings

finds_stopped_service() { finds member_down:n3 'n3 .*SIGTERM' 'run doctor on its machine'; }

# Doctor names the signal and the state of the service, but not the other unit.
incident_systemd_unit_conflict() {
	printf '%s\n' '[Unit]' DefaultDependencies=no Conflicts=concord.service '[Service]' 'ExecStart=/bin/sleep 600' |
		inside 3 'cat >/etc/systemd/system/etcd.service'
	sleep 2 && inside 3 'systemctl daemon-reload; systemctl start etcd'
	finds_stopped_service
	locally finds member_down:n3 'n3 .*concord.service is inactive' 'systemctl restart concord'
	follow_systemctl && recovers
}
incident_systemd_post_hook_fails() {
	override 3 'ExecStartPost=/usr/bin/curl -fsS -m 5 http://127.0.0.1:2379/readyz'
	sleep 2 && restart_service 3
	finds_stopped_service
	locally details 'Control process exited.*override.conf sets ExecStartPost'
	locally finds 'member_down|restarts:n3' 'n3 .*concord.service is' 'if the detail shows a cause, remove it'
	override 3 && restart_service 3
	recovers || recovers # frequent starts remain a finding for three minutes
}
incident_systemd_wrapper_backgrounds() {
	printf '#!/bin/sh\nconcord serve --config %s &\n' "$settings" | inside 3 'cat >/usr/bin/start-concord; chmod +x /usr/bin/start-concord'
	override 3 ExecStart= ExecStart=/usr/bin/start-concord
	sleep 2 && restart_service 3
	finds_stopped_service
	locally details 'override.conf sets ExecStart'
	locally finds 'member_down|restarts:n3' 'n3 .*Result=protocol' 'if the detail shows a cause, remove it.*systemctl restart concord'
	override 3 && follow_systemctl && recovers
}
incident_systemd_data_in_home() {
	sleep 2 && inside 3 "systemctl stop concord; mv /var/lib/concord/test/n3 /home/concord; sed -i /^data-dir:/d $settings"
	add_settings 3 'data-dir: /home/concord' && restart_service 3
	finds member_failed:n3 'n3 has failed .*/home/concord: permission denied' 'ProtectHome.*start n3 again'
	override 3 ProtectHome=read-only ReadWritePaths=/home/concord && restart_service 3 && recovers
}

# The files change as with 'dpkg --force-confnew'.
incident_systemd_packaged_settings() {
	inside 3 "mv $settings $settings.dpkg-old; install -m 644 /dist/concord.yaml $settings"
	sleep 2 && restart_service 3
	finds member_down:n3 'n3 .*its settings file now has another value for cluster.*restore the previous file' 'start n3 again'
	inside 3 "mv $settings.dpkg-old $settings" && restart_service 3 && recovers
}
incident_systemd_env_comment() {
	inside 3 'echo "CONCORD_LOG_LEVEL=warn # less noise" >/etc/default/concord'
	override 3 EnvironmentFile=/etc/default/concord
	sleep 2 && restart_service 3
	finds member_failed:n3 'n3 has failed .*log-level: invalid value' 'correct the setting or its file.*doctor on its machine'
	locally details 'invalid value "warn # less noise".*EnvironmentFile=/etc/default/concord'
	inside 3 'echo CONCORD_LOG_LEVEL=warn >/etc/default/concord' && restart_service 3 && recovers
}

# A bond selects the link of a connection by a hash of its ports.
incident_systemd_bond_dead_leg() {
	drop 3 'ip saddr 10.0.0.0/30 meta l4proto { tcp, udp } jhash th sport . th dport mod 2 seed 1 == 0'
	finds 'client_port|gossip_port:n3' 'n3.*the port is open, and the network loses packets' 'each link of a bond'
	unblock 3 && recovers
}
incident_systemd_ipsec_no_sa() {
	on 3 ip xfrm policy add dir out dst 10.0.0.0/30 tmpl proto esp mode transport
	on 3 ip xfrm policy add dir in src 10.0.0.0/30 tmpl proto esp mode transport
	finds "$silent:n3" 'n3 runs and answers this client, but cannot reach n1' 'tunnel or IPsec'
	on 3 ip xfrm policy flush && recovers
}
incident_systemd_fail2ban() {
	for i in 1 2; do
		on $i nft 'add table ip t; add chain ip t in { type filter hook input priority 0; }'
		on $i nft add rule ip t in ip saddr 10.0.0.3 meta l4proto tcp reject
	done
	finds "$silent:n3" 'n3 runs and answers this client, but cannot reach n1' 'their firewalls'
	unblock 1 && unblock 2 && recovers
}

sign_groups() { sign '{"groups":["web","staff"]}'; }
separate_groups() { prints 'needs groups=web, but groups is "web,staff"' c can - read app/a <jwt && sign_groups; }
incident_systemd_groups_joined() {
	trust_issuer && c issuer rule set web --issuer ci --claim groups=web --role deploy
	sign_groups && workload
	sign '{"groups":"web,staff"}' && keep workload
	details 'groups is "web,staff"'
	expect refusals '10.0.0.4.*no rule of the issuer ci matches' 'concord can - read KEY' separate_groups
	workload
}
incident_systemd_token_is_path() {
	echo /run/secrets/concord-token >web && keep call_service /v1/keys/app/a -X PUT -d 1
	expect refusals '10.0.0.4.*does not have the form' 'a new token' renew web
	call_service /v1/keys/app/a -X PUT -d 1
}

# watch_range KEY END succeeds if a watch returns an event. Both arguments are in Base64.
watch_range() {
	local request="{\"create_request\":{\"key\":\"$1\",\"range_end\":\"$2\",\"start_revision\":1}}"
	[[ $(call_service /v3/watch -N -m 1 -d "$request") = *'"events"'* ]]
}
narrow_watch() { prints app/ c can token:web read app/a && corrected await watch_range YXBwLw== YXBwMA==; }
incident_systemd_watch_all_keys() {
	token web && c put app/a 1
	keep call_service /v1/keys/app/a
	keep watch_range AA== AA==
	details 'may not watch'
	expect refusals 'token:web.*a permission is missing' 'grant the permission' narrow_watch
}

# put_numbered CLIENT OFFSET writes with a request ID whose counter grows from OFFSET.
put_numbered() { call_service /v1/keys/app/a -X PUT -d 1 -H "Concord-Request-ID: $1:$(($2 + SECONDS))"; }
incident_systemd_request_id_reused() {
	local shared=5be07c19a4d2f683 own=c81f4a6e02d7b935
	token web && put_numbered $shared 100000
	keep put_numbered $shared 100000
	keep put_numbered $shared 0
	expect client_errors 'token:web.*the request ID is older' 'correct the program' corrected put_numbered $own 0
}

resolves_shop() { [ "$(on 4 dig +short +tries=1 -p 8600 @10.0.0.1 "shop.service.$1.concord")" = 10.0.0.4 ]; }
configure_systemd_dns_datacenter() { add_settings "$1" 'dns-addr: 0.0.0.0:8600'; }
incident_systemd_dns_datacenter() {
	register_shop && await resolves_shop dc1
	keep resolves_shop fra1
	details 'shop.service.fra1.concord'
	finds stray_requests 'DNS queries.*10.0.0.4.*datacenter is unknown' '--dns-datacenter'
	prints shop follow 'service ls'
	for i in 1 2 3; do add_settings $i 'dns-datacenter: fra1' && inside $i 'systemctl restart concord'; done
	await resolves_shop fra1
	recovers
}
repair_reload() { prints 'has not ended' follow readers && echo 'cp result live' >reload && await grep new live; }
incident_systemd_reload_hangs() {
	echo 'cp result live' >reload && render_mode --reload 'sh reload' --command-timeout 5s
	await grep old live
	echo 'exec sleep 600' >reload && c put app/mode new
	details 'the command of --reload has not ended'
	expect configuration '"web" could not apply its configuration' 'the program and its files' repair_reload
}

configure_systemd_backup_dir_mode() {
	inside "$1" 'install -d -o concord -g concord -m 700 /dist/backups' && override "$1" ReadWritePaths=/dist/backups
}
incident_systemd_backup_dir_mode() {
	c backup schedule /dist/backups && await prints kept c backup dump /run/dist/backups
	chmod 600 /run/dist/backups && c put late 1
	# After the repair, the backups can resume before the followers repeat their test.
	later='(backups fail|test of the backup destination fails).*permission denied'
	expect backups 'backups fail.*permission denied' 'let the user of the members read and write it' chmod 700 /run/dist/backups
	await prints '"late"' c backup dump /run/dist/backups
}
dump_bucket() { c backup dump s3://backups/prod --s3-endpoint http://10.0.0.4:2379 --s3-region us-east-1 --s3-credentials credentials; }
prepare_systemd_s3_archived() { use_s3; }
configure_systemd_s3_archived() {
	inside "$1" 'umask 077; cat >/etc/concord/s3; chown concord /etc/concord/s3' <credentials
	add_settings "$1" 'backup-s3-endpoint: http://10.0.0.4:2379' 'backup-s3-region: us-east-1' 'backup-s3-credentials: /etc/concord/s3'
}
incident_systemd_s3_archived() {
	c backup schedule s3://backups/prod && await prints kept dump_bucket
	message='The storage class forbids reads.' refuse_s3 403 InvalidObjectState 'if { method GET } { path_sub /full/ }'
	c cluster move-leader n2 && c put late 1
	expect backups 'backups fail: read.*storage class.*InvalidObjectState' 'remove the cause in the error' serve_s3
	await prints '"late"' dump_bucket
}

prepare_glued_chain() { use_client_tls && certify_middle && certify_machine 3 middle && cp n3.pem leaf.pem && install_chain; }
incident_glued_chain() {
	head -c -1 leaf.pem | cat - middle.pem >glued.pem
	fails_to_start 'tls-cert.*PEM data in certificate input' --tls-cert glued.pem
	https 3
}
prepare_intermediate_not_ca() { prepare_glued_chain; }
incident_intermediate_not_ca() {
	certify middle ca basicConstraints=CA:FALSE && install_chain
	CONCORD_ENDPOINTS+=,10.0.0.3:2379
	await first endpoint '10.0.0.3.*parent certificate cannot sign.*"middle".*a current certificate.*its intermediate certificates' >found
	certify_middle && install_chain
	await https 3
	recovers
}
incident_fuse_died() { fails_to_write ENOTCONN 'transport endpoint is not connected' 'mount the volume'; }
