# shellcheck shell=bash
# The incidents of the script run whose cause is in the detail of a finding, or in the text of an
# error.
# shellcheck disable=SC2154 # the script run sets pids

incident_deleted_user() {
	add_user && c user rm web && keep log_in
	details 'the user that it logs in as does not exist'
	finds refusals '10.0.0.100' 'check that the user exists'
	c user add web <<<longpassword && touch repaired
	await log_in
	recovers
}
incident_wrong_prefix() {
	token web && keep as web put /app/a 1
	details 'may not write the key "/app/a"'
	expect refusals 'token:web.*permission' 'permission' corrected as web put app/a 1
}
incident_named_revocation() {
	token web && sleep 2 && c token revoke web && keep http web /v1/keys/app/a
	details 'token:web, which was revoked'
	expect refusals 'unknown or revoked' 'a new token' renew web
}
patch_value() { http web /v1/keys/app/a -X PATCH -d '{"debug":true}'; }
incident_patch_not_json() {
	token web && c put app/a 'port: 2' && keep patch_value
	details 'the value of the key "app/a" is not a JSON object'
	expect client_errors 'token:web.*PATCH' 'the error that it receives' c put app/a '{"port":2}'
	patch_value
}
incident_empty_key() {
	token web && keep http web /v3/kv/put -d '{"value":"MQ=="}'
	expect client_errors 'token:web.*key' 'key|program' corrected as web put app/a 1
}
incident_receive_limit() {
	token web && fill 5
	printf '\0\0\0\0\14\12\4app/\22\4app0' >request
	keep http web /etcdserverpb.KV/Range --http2-prior-knowledge -H 'Content-Type: application/grpc' --data-binary @request
	expect load 'token:web.*only 4 MiB' 'read in pages' corrected as web ls app/
}
incident_schedule_off() {
	mkdir backups && c backup schedule "$PWD/backups" && c backup schedule --off
	expect backups_off 'backups were turned off' 'set the backup schedule again' c backup schedule "$PWD/backups"
}
prepare_storage_without_tls() { use_s3; }
incident_storage_without_tls() {
	restart 1 --backup-s3-endpoint https://10.0.0.4:2379 && c cluster move-leader n1
	finds backups 'storage of the backups does not use TLS' 'correct backup-s3-endpoint'
	restart 1 && recovers
}
prepare_client_key_usage() { prepare_foreign_client_certificate; }
incident_client_key_usage() {
	certify web ca extendedKeyUsage=serverAuth && keep https 1 --cert web.pem --key web.key
	expect refusals '10.0.0.4.*key usage' 'clientAuth' certify web ca extendedKeyUsage=clientAuth
}
prepare_old_tls_version() { use_client_tls; }
incident_old_tls_version() {
	keep https 1 --tls-max 1.2
	finds refusals '10.0.0.4.*no TLS version' 'tls-min-version'
	for i in 1 2 3; do restart $i --tls-min-version 1.2; done
	https 1 --tls-max 1.2 && recovers
}
incident_heartbeat_ratio() { fails_to_start 'heartbeat' --heartbeat-interval 1s; }
incident_dangling_link() { ln -s gone/data link && remedy='remove this cause' fails_to_start 'symbolic link' --data-dir link; }
prepare_der_certificate() { use_client_tls; }
incident_der_certificate() { openssl x509 -in n3.pem -outform der -out n3.der && fails_to_start 'PEM data' --tls-cert n3.der; }
incident_stray_variable() {
	sleep 2 && stop 3 && CONCORD_VERSION=1 start 3
	finds member_failed:n3 'n3 has failed.*CONCORD_VERSION' 'correct the setting'
	start 3 && recovers
}
prepare_invalid_reload() { echo 'log-level: info' >settings.yaml && flags+=(--config settings.yaml); }
reload_level() { echo "log-level: $1" >settings.yaml && kill -HUP "${pids[3]}"; }
incident_invalid_reload() { reload_level loud && expect reload:n3 'n3.*SIGHUP.*log-level: must be' 'send SIGHUP again' reload_level info; }
incident_groups_missing() {
	trust_issuer && c issuer rule set web --issuer ci --claim groups=web --role deploy
	keep workload
	details 'groups is missing'
	expect refusals 'no rule of the issuer ci matches' 'rule|concord can' sign '{"groups":["web"]}'
}
