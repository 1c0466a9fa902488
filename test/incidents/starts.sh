# shellcheck shell=bash
# The incidents of the script run in which a setting or a file prevents the start of a member.

incident_placeholder() { fails_to_start 'client-addr.*no such host' --client-addr "\${POD_IP}:2379"; }
incident_url_address() { fails_to_start 'client-addr: must be HOST:PORT' --client-addr https://0.0.0.0:2379; }
incident_empty_flag() { fails_to_start 'peer-advertise: must be the HOST:PORT' --peer-advertise --no-multicast; }
prepare_reversed_chain() { use_client_tls; }
incident_reversed_chain() {
	cat ca.pem n3.pem >reversed.pem
	fails_to_start 'tls-cert.*private key does not match' --tls-cert reversed.pem
}
prepare_csr_as_cert() { use_client_tls; }
incident_csr_as_cert() {
	openssl req -new -key n3.key -subj /CN=n3 -out n3.csr
	fails_to_start 'tls-cert.*CERTIFICATE REQUEST' --tls-cert n3.csr
}
prepare_pem_one_line() { use_client_tls; }
incident_pem_one_line() {
	tr '\n' ' ' <n3.key >flat.key
	fails_to_start 'tls-key.*PEM data in key input' --tls-key flat.key
}
incident_metrics_same_port() {
	remedy='correct the address' fails_to_start 'metrics-addr.*address already in use' --metrics-addr :2379
}
incident_installed_crlf_env() {
	wrap installed env -C n3/member
	sleep 2 && stop 3 && CONCORD_DATA_DIR=$'data\r' CONCORD=./installed launch 3 serve --config concord.yaml
	finds member_failed:n3 'n3 has failed .*CONCORD_DATA_DIR.*carriage return' 'correct the setting or its file, and start n3 again'
	CONCORD_DATA_DIR=data CONCORD=./installed launch 3 serve --config concord.yaml && recovers
}
incident_cifs_sync() {
	start_with_fault fsync,fdatasync error=EINVAL
	finds member_failed:n3 'n3 has failed .*sync .*invalid argument' 'remove this cause, and start n3 again'
	start 3 && recovers
}
incident_wal_owner() {
	wrap unprivileged setpriv --bounding-set -dac_override,-dac_read_search
	sleep 2 && stop 3 && chown nobody n3/data/wal/* && CONCORD=./unprivileged start 3
	finds member_failed:n3 'n3 has failed .*/wal/.*permission denied' 'the owner or the permissions.*start n3 again'
	chown root n3/data/wal/* && CONCORD=./unprivileged start 3 && recovers
}
incident_immutable_data() {
	sleep 2 && stop 3 && chattr -R +i n3/data && start 3
	finds member_failed:n3 'n3 has failed .*data directory.*operation not permitted' "an immutable file .'lsattr'.*start n3 again"
	prints Immutable lsattr -l n3/data/LOCK
	chattr -R -i n3/data && start 3 && recovers
}
incident_memory_unit() { fails_to_start '4KiB for --memory-limit: must be at least' --memory-limit 4096; }

# Doctor names the setting, but not the missing brackets.
incident_ipv6_brackets() { fails_to_start 'client-addr: must be HOST:PORT' --client-addr fd00::3:2379; }
prepare_explicit_curve() { use_client_tls; }
incident_explicit_curve() {
	openssl ecparam -name prime256v1 -param_enc explicit -genkey -noout -out explicit.key
	certify explicit ca subjectAltName=IP:10.0.0.3
	fails_to_start 'tls-cert.*invalid ECDSA parameters' --tls-cert explicit.pem --tls-key explicit.key
}
prepare_truncated_cert() { use_client_tls; }
incident_truncated_cert() {
	head -c 300 n3.pem >truncated.pem
	fails_to_start 'tls-cert.*PEM data in certificate input' --tls-cert truncated.pem
}
prepare_negative_serial() { use_client_tls; }
incident_negative_serial() {
	openssl req -new -key n3.key -subj /CN=n3 | openssl x509 -req -CA ca.pem -CAkey ca.key -days 900 -set_serial -1234567 -out negative.pem
	fails_to_start 'tls-cert.*negative serial number' --tls-cert negative.pem
}
prepare_pkcs12_cert() { use_client_tls; }
incident_pkcs12_cert() {
	openssl pkcs12 -export -in n3.pem -inkey n3.key -passout pass: -out n3.p12
	fails_to_start 'tls-cert.*PEM data in certificate input' --tls-cert n3.p12
}
incident_installed_settings_unreadable() {
	wrap unit env -C n3/member setpriv --bounding-set -dac_override,-dac_read_search
	sleep 2 && stop 3 && CONCORD=./unit launch 3 serve --config concord.yaml
	recovers
	chown nobody n3/member/concord.yaml && chmod 600 n3/member/concord.yaml
	stop 3 && CONCORD=./unit launch 3 serve --config concord.yaml
	finds 'member_down|member_failed:n3' 'n3 .*cannot read its settings file: permission denied' 'start n3 again'
	chown root n3/member/concord.yaml && CONCORD=./unit launch 3 serve --config concord.yaml && recovers
}

# Doctor names the argument only on the machine of the member.
incident_typographic_dash() {
	local en_dash=$'\xe2\x80\x93'
	sleep 2 && stop 3 && start 3 "${en_dash}log-level=debug"
	finds member_failed:n3 'n3 has failed .*an argument that belongs to no flag, after --bootstrap-expect' \
		'correct its command line .doctor on its machine shows the argument'
	await prints "on this machine.*${en_dash}log-level=debug" on 3 "$CONCORD" doctor
	start 3 --log-level=debug && recovers
}
