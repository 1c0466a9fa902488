# shellcheck shell=bash
# The incidents of the script run in which a healthy member refuses a client.

# corrected COMMAND... replaces the command of keep by one that must succeed.
corrected() { touch repaired && "$@"; }

ordinary_requests() {
	http root /v1/keys/missing
	http root /v1/keys/kept -X PUT -H 'If-None-Match: *' -d no
	http root /v3/lease/revoke -d '{"ID":7}'
	http root /v3/election/leader -d '{"name":"ZQ=="}'
	http root /favicon.ico
	http root /metrics
	http root '/v1/watch?prefix=app/' -m 0.2
	http root /v3/watch -d '{"create_request":{"key":"ZQ=="}}' -m 0.2
	timeout -s KILL 0.5 "$CONCORD" watch kept
	: <>/dev/tcp/10.0.0.1/2379
	: <>/dev/tcp/10.0.0.1/2380
}
incident_ordinary_clients() {
	keep ordinary_requests && sleep 20
	c doctor --all --since 20s >output || true
	if grep 'so far' output; then return 1; fi
	recovers && cp output found
}
incident_compacted_revision() {
	token cache && c put app/a 1 && c put app/a 2 && http root /v3/kv/compaction -d '{"revision":3}'
	keep http cache /v3/watch -d '{"create_request":{"key":"YXBwL2E=","start_revision":1}}' -m 0.5
	expect client_errors 'token:cache.*compacted' 'read the current state' corrected as cache get app/a
}
incident_expired_lease() {
	token web && keep http web /v3/lease/keepalive -d '{"ID":7}' -m 0.5
	expect client_errors 'token:web.*lease not found' 'create a new one' corrected http web /v3/lease/grant -d '{"TTL":60}'
}
incident_unlisted_host() {
	restart 1 --allowed-hosts old.test && keep http root /v1/keys/kept -H 'Host: new.test'
	finds client_errors 'host name "new.test"' 'add it to --allowed-hosts'
	for i in 1 2 3; do restart $i --allowed-hosts old.test,new.test; done
	recovers
	http root /v1/keys/kept -H 'Host: new.test'
}
incident_consul_client() {
	keep http root /v1/kv/kept
	expect client_errors "10.0.0.100.*Consul's API" 'the routes in' corrected http root /v1/keys/kept
}
incident_unknown_path() {
	keep http root /ping && keep http root /v3/ping
	finds stray_requests '10.0.0.100.*method or path' 'correct its URL'
	c doctor # the exit code is 0
	echo wrong >wrong && keep http wrong /v1/keys/kept
	expect refusals '^warning: .*10.0.0.100.*token is unknown' 'a new token' corrected http root /v1/keys/kept
}
incident_wrong_method() {
	token web && keep http web /v1/keys/app/a -X POST -d 1
	details 'it sends POST "/v1/keys/app/a"'
	expect stray_requests 'token:web.*method or path' 'correct its method' corrected http web /v1/keys/app/a -X PUT -d 1
}
incident_missing_base64() {
	keep http root /v3/kv/range -d '{"key":"a.b"}'
	expect client_errors '10.0.0.100.*cannot decode' base64 corrected http root /v3/kv/range -d '{"key":"YS5i"}'
}
incident_needless_tls() {
	keep curl -m 5 https://10.0.0.1:2379/version
	expect refusals '10.0.0.100.*it uses TLS' 'with http://' corrected http root /version
}
incident_client_at_peer_port() {
	keep curl -m 5 http://10.0.0.1:2380/version
	expect stray_requests '10.0.0.100.*the peer port' 'the client port' corrected http root /version
}
incident_installed_missing_ca() {
	keep on 4 curl -m 5 https://10.0.0.1:2379/version
	expect refusals '10.0.0.4.*does not trust' 'the CA certificate' \
		corrected on 4 curl -f -m 5 --cacert "$(find n1/member -name ca.pem -print -quit)" https://10.0.0.1:2379/version
}
ask_for_consul() { printf '\0\1\0\0\0\1\0\0\0\0\0\0\2n1\4node\6consul\0\0\1\0\1' >/dev/udp/10.0.0.3/8600; }
incident_unserved_domain() {
	restart 3 --dns-addr :8600 && keep ask_for_consul
	finds stray_requests 'DNS queries.*10.0.0.100.*outside the served domains' 'search suffixes.*to --dns-domain of every member'
	for i in 1 2 3; do restart $i --dns-addr :8600 --dns-domain concord,consul; done
	sleep 8 && recovers
}
incident_blocked_endpoint() {
	drop 2 ip saddr 10.0.0.100
	await first endpoint 'cannot use the endpoint 10.0.0.2' >found
	unblock 2 && recovers
}
incident_version_2_client() {
	keep http root /v2/keys/kept
	expect client_errors "10.0.0.100.*version 2 of etcd's API" 'version 3|v3' corrected http root /v3/kv/range -d '{"key":"YQ=="}'
}
read_in_one_transaction() { http root /v3/kv/txn -d "{\"success\":[$(seq "$1" | sed 'c{"request_range":{"key":"YQ=="}}' | paste -sd,)]}"; }
prepare_large_transaction() { flags+=(--max-txn-ops 128); }
incident_large_transaction() {
	keep read_in_one_transaction 200
	expect client_errors 'token:root.*too many operations' 'split|max-txn-ops' corrected read_in_one_transaction 100
}
incident_invalid_body() {
	keep http root /v1/txn -d '{then}'
	expect client_errors 'token:root.*not valid JSON' 'correct the program' corrected http root /v1/txn -d '{"then":[{"get":"kept"}]}'
}
ask_for_shop() { printf '\0\1\0\0\0\1\0\0\0\0\0\0\4shop\7service\7concord\0\0\1\0\1' >/dev/udp/10.0.0.3/8600; }
prepare_unknown_service() { flags+=(--dns-addr :8600); }
incident_unknown_service() { keep ask_for_shop && expect stray_requests 'DNS queries.*10.0.0.100.*NXDOMAIN' 'service ls' register_shop; }
incident_future_revision() {
	keep http root /v3/watch -d '{"create_request":{"key":"YQ==","start_revision":482113}}'
	expect waiting 'watch of token:root.*future revision 482113' 'read the current state' corrected c get kept
}
grant_advised_ttl() { corrected http root /v3/lease/grant -d "{\"TTL\":$(grep -oP 'at most \K\d+' advice)}"; }
incident_ttl_in_nanoseconds() {
	keep http root /v3/lease/grant -d '{"TTL":86400000000000}'
	expect client_errors 'token:root.*TTL is too large' 'a TTL of at most' grant_advised_ttl
}
call_grpc() { printf '\0\0\0\0\0' | http root /etcdserverpb.Maintenance/Status -H 'Content-Type: application/grpc' --data-binary @- "$@"; }
incident_grpc_over_http1() {
	keep call_grpc && expect refusals 'gRPC over HTTP/1' 'HTTP/2|TCP' corrected call_grpc --http2-prior-knowledge
}
prepare_unlisted_resolver() { flags+=(--dns-addr :8600 --dns-allow 10.0.0.0/28); }
incident_unlisted_resolver() {
	register_shop && keep ask_for_shop
	finds stray_requests 'DNS queries.*10.0.0.100.*outside the allowed networks' 'dns-allow'
	for i in 1 2 3; do restart $i --dns-allow 10.0.0.0/24; done
	sleep 8 && recovers
}
put_two() { http root /v1/txn -d "{\"then\":[{\"put\":\"$1\",\"value\":\"1\"},{\"put\":\"$2\",\"value\":\"2\"}]}"; }
incident_duplicate_key() {
	keep put_two a a && expect client_errors 'token:root.*changes a key twice' 'once|correct the program' corrected put_two a b
}

# ping_every SECONDS sends the preface and the settings of HTTP/2, and then five pings.
ping_every() (
	exec >/dev/tcp/10.0.0.1/2379
	printf 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0'
	printf '\0\0\0\4\1\0\0\0\0'
	for _ in {1..5}; do sleep "$1" && printf '\0\0\10\6\0\0\0\0\0%s' 12345678; done
)
incident_many_pings() {
	keep ping_every 0.2
	expect refusals '10.0.0.100.*too many keep-alive pings' 'raise the keep-alive interval' corrected ping_every 6
}
grant_lease() { http web /v3/lease/grant -d "{\"ID\":$1,\"TTL\":600}"; }
incident_fixed_lease_id() {
	token web && keep grant_lease 7
	expect stray_requests 'token:web.*lease already exists' 'omit the ID' corrected grant_lease 0
}
put_long_key() { as web put "app/$(printf "%0$1d" 0)" 1; }
incident_long_key() {
	token web && keep put_long_key 1500
	details 'the limit is 1024 .max-key-bytes'
	expect client_errors 'token:web.*key is too large' 'correct the program' corrected put_long_key 1000
}
ask_in_burst() { for _ in {1..100}; do ask_for_shop; done; }
prepare_dns_rate() { flags+=(--dns-addr :8600 --dns-rate 20); }
incident_dns_rate() {
	register_shop && keep ask_in_burst
	finds dns:n3 'n3: DNS client.*rate limit, client: 10.0.0.100' 'raise dns-rate'
	restart 3 --dns-rate 1000 && sleep 8 && recovers
}
put_from_page() { http root /v1/keys/app/a -X PUT -d 1 -H 'Origin: https://new.test'; }
prepare_new_origin() { flags+=(--allowed-origins https://old.test); }
incident_new_origin() {
	keep put_from_page
	finds client_errors '10.0.0.100.*origin' allowed-origins
	for i in 1 2 3; do restart $i --allowed-origins https://new.test; done
	put_from_page && recovers
}
incident_grpc_gzip() {
	printf '\12\5app/a\22\3yes' | gzip >message
	printf '\1\0\0\0%b' "\\x$(printf %x "$(wc -c <message)")" | cat - message >request
	keep http root /etcdserverpb.KV/Put --http2-prior-knowledge -H 'Content-Type: application/grpc' -H 'Grpc-Encoding: gzip' \
		--data-binary @request
	await prints '^yes$' c get app/a
	does_no_harm
}

# Doctor does not tell a wrong ID from a lease that has ended. Its advice names both.
put_with_lease() { http web /v3/kv/put -d "{\"key\":\"YXBwL2E=\",\"lease\":$1}"; }
incident_lease_id_rounded() {
	local exact=$((2 ** 60 + 1)) rounded=$((2 ** 60))
	token web && http web /v3/lease/grant -d "{\"ID\":\"$exact\",\"TTL\":600}"
	keep put_with_lease $rounded
	expect client_errors 'token:web.*lease not found' \
		'if its lease has ended.*a wrong ID, such as a rounded JSON number' corrected put_with_lease $exact
}
incident_gzip_body() {
	local body='{"key":"YXBwL2E=","value":"MQ=="}'
	token web && gzip <<<"$body" >request
	keep http web /v3/kv/put -H 'Content-Encoding: gzip' --data-binary @request
	expect client_errors '10.0.0.100.*their body, which has a Content-Encoding' \
		'without compression' corrected http web /v3/kv/put -d "$body"
}
incident_double_slash() {
	token web && keep http web //v3/kv/put --path-as-is --location -d '{"key":"YXBwL2E=","value":"MQ=="}'
	await prints '^1$' c get app/a
	does_no_harm
}
