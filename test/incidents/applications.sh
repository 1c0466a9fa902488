# shellcheck shell=bash
# The incidents of the script run whose cause is in an application or its proxy.

cut_idle() { balance 'server n1 10.0.0.1:2379' "timeout client $1" "timeout server $1"; }
incident_idle_timeout() {
	token web && token gateway && token native && cut_idle 2s
	printf '\0\0\0\0\11\12\7\12\5app/a' >request
	keep http web '/v1/watch?prefix=app/' --connect-to ::10.0.0.4:
	keep http gateway /v3/watch -d '{"create_request":{"key":"YXBwL2E="}}' --connect-to ::10.0.0.4:
	keep http native /etcdserverpb.Watch/Watch --http2-prior-knowledge -H 'Content-Type: application/grpc' --data-binary @request \
		--connect-to ::10.0.0.4:
	for caller in web gateway native; do await prints "streams of token:$caller" c doctor; done
	expect '10.0.0.4.*cut.*2s without data' 'raise the idle timeout' cut_idle 1h
}
incident_ordinary_workloads() {
	keep c lock l -- sleep 2
	keep c lock l -- sleep 2
	keep c lock alone -- sleep 3
	keep c queue add mails x
	for _ in 1 2; do
		keep c queue work mails -- true
		keep c elect leader -- sleep 100
	done
	sleep 55 && first '^no problem found' --since 50s >found
}
incident_mass_deletion() {
	token cleanup && http root '/v1/keys/app/[1-200]' -X PUT -d 1 && as cleanup del --prefix app/
	finds 'token:cleanup at 10.0.0.100 has deleted 200 keys' 'concord undo'
	follow undo --yes && c get app/200
}
incident_false_comparisons() {
	token web && c put app/a 1 && keep http web '/v1/keys/app/{a,a,a,a,a,a,a,a,a,a}' -X PUT -H 'If-None-Match: *' -d 2
	expect 'token:web.*comparison was false' 'let the writers pause' touch repaired
}
forget_lease() { as web put "app/$RANDOM" 1 --lease "$(as web lease grant 2s)"; }
incident_unrenewed_leases() {
	token web && keep forget_lease
	expect 'leases of token:web have expired.*TTL of 2s' 'renew its leases' touch repaired
}
start_worker() { c queue work mails -- true & }
incident_missing_worker() { c queue add mails x && expect 'queue "mails" has no active worker' 'start a worker' start_worker; }
register_shop() { c service register shop --id a --address 10.0.0.4 --port 8080 --ttl 10m; }
incident_vanished_service() {
	register_shop && sleep 10 && c service deregister shop a
	expect 'service shop were deregistered' 'register its instances' register_shop
}
add_keys() { http web "/v1/keys/app/$RANDOM-[1-100]" -X PUT -d 1; }
stop_writer() { prints token:web follow 'doctor --keys'; }
incident_runaway_writer() { token web && keep add_keys && expect 'keeps growing.* keys' 'stop the writer' stop_writer; }
grant_role() { follow 'token create' >scraper && http scraper /v1/cluster/diagnosis; }
incident_restricted_metrics() {
	token scraper && keep http scraper /metrics
	expect 'token:scraper.*only the public metrics' 'a token with this role' grant_role
}
incident_scraper_without_role() {
	token scraper && keep http scraper /v1/cluster/diagnosis
	expect 'token:scraper.*/diagnosis.*concord:telemetry' 'a token with this role' grant_role
}
incident_truncated_token() {
	token web && truncate -s 50 web && keep http web /v1/keys/app/a
	expect '10.0.0.100.*incomplete' 'a new token' renew web
}
incident_large_headers() {
	keep http root /v1/keys/kept -H "Cookie: $(printf %080000d 0)"
	expect '10.0.0.100.*headers are larger' 'smaller headers' corrected http root /v1/keys/kept
}
prepare_leaked_keys() { flags+=(--memory-limit 96MiB); }
incident_leaked_keys() {
	fill 100 || true
	finds 'memory limit of n. is reached' "delete keys.*'concord du'"
	prints app/ follow du
	c del --prefix app/ --yes
}
incident_rejected_configuration() {
	c put app/mode good && echo '{{ key "app/mode" }}' >template
	c template template result --report web --check 'grep -q good {}' &
	await grep good result && c put app/mode bad
	expect 'could not apply its configuration' 'correct the keys' c put app/mode good
}
incident_disabled_service() {
	register_shop && c service disable shop a --reason maintenance
	expect 'service shop has no usable instance: 1 disabled' 'service enable' follow 'service enable' shop a
}
answer_checks() { balance 'mode http' "http-request return status $1"; }
incident_protected_check() {
	answer_checks 401 && c service register shop --id a --address 10.0.0.4 --port 2379 --check /health --check-interval 2s
	expect 'service shop.*HTTP status 401' 'shows the reasons' answer_checks 200
}
