# shellcheck shell=bash
# The incidents of the script run whose cause is in an application or its proxy.

# start_nginx runs nginx on machine 4. By default, it holds back a response over TLS until a buffer
# is full.
start_nginx() {
	authority ca && certify_machine 4 ca
	cat >nginx.conf <<-END
		daemon off; master_process off; user root; pid nginx.pid;
		events {}
		http {
			access_log off;
			$(printf '%s_temp_path n4; ' client_body proxy fastcgi uwsgi scgi)
			server {
				listen 2379 ssl; ssl_certificate n4.pem; ssl_certificate_key n4.key;
				location / { proxy_pass http://10.0.0.1:2379; proxy_http_version 1.1; }
			}
		}
	END
	CONCORD=nginx launch 4 -p "$PWD" -e stderr -c nginx.conf
	await https 4
}
incident_proxy_buffering() {
	token web && start_nginx
	# The watch replays one event. Many events would fill the buffer.
	c put app/a 1
	prints '"events"' curl -sSN -m 10 --cacert ca.pem -H "Authorization: Bearer $(cat web)" https://10.0.0.4:2379/v3/watch \
		-d '{"create_request":{"key":"YXBwL2E=","start_revision":1}}'
	does_no_harm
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
	sleep 55 && finds_nothing --since 50s >found
}
incident_mass_deletion() {
	token cleanup && http root '/v1/keys/app/[1-200]' -X PUT -d 1 && as cleanup del --prefix app/
	finds deletion 'token:cleanup at 10.0.0.100 has deleted 200 keys' 'concord undo'
	follow undo --yes && c get app/200
}
start_worker() { c queue work mails -- true & }
incident_missing_worker() { c queue add mails x && expect waiting 'queue "mails" has a backlog' 'start a worker' start_worker; }
register_shop() { c service register shop --id a --address 10.0.0.4 --port 8080 --ttl 10m; }
add_keys() { http web "/v1/keys/app/$RANDOM-[1-100]" -X PUT -d 1; }
stop_writer() { prints token:web follow 'doctor --keys'; }
incident_runaway_writer() { token web && keep add_keys && expect load 'keeps growing.* keys' 'stop the writer' stop_writer; }
grant_role() { follow 'token create' >scraper && http scraper /v1/cluster/diagnosis; }
incident_restricted_metrics() {
	token scraper && keep http scraper /metrics
	expect stray_requests 'token:scraper.*only the public metrics' 'a token with this role' grant_role
}
incident_scraper_without_role() {
	token scraper && keep http scraper /v1/cluster/diagnosis
	expect refusals 'token:scraper.*/diagnosis.*concord:telemetry' 'a token with this role' grant_role
}
incident_truncated_token() {
	token web && truncate -s 50 web && keep http web /v1/keys/app/a
	expect refusals '10.0.0.100.*incomplete' 'a new token' renew web
}
incident_large_headers() {
	keep http root /v1/keys/kept -H "Cookie: $(printf %080000d 0)"
	expect client_errors '10.0.0.100.*headers are larger' 'smaller headers' corrected http root /v1/keys/kept
}
prepare_leaked_keys() { flags+=(--memory-limit 96MiB); }
incident_leaked_keys() {
	fill 100 || true
	finds memory 'memory limit of n. is reached' "delete keys.*'concord du'"
	prints app/ follow du
	c del --prefix app/ --yes
	await c doctor
}
incident_rejected_configuration() {
	c put app/mode good && echo '{{ key "app/mode" }}' >template
	c template template result --report web --check 'grep -q good {}' &
	await grep good result
	c put app/mode bad
	expect configuration 'could not apply its configuration' 'correct the keys' c put app/mode good
}
incident_disabled_service() {
	register_shop && c service disable shop a --reason maintenance
	expect service_gone 'service shop has no usable instance: 1 disabled' 'service enable' follow_with ID=a 'service enable'
}
register_at() { c service register shop --id a --address "$1" --port 2379 --check /health --check-interval 2s; }
answer_checks() { balance 'mode http' "http-request return status $1"; }
incident_protected_check() {
	answer_checks 401 && register_at 10.0.0.4
	expect service 'service shop.*HTTP status 401' 'shows the reasons' answer_checks 200
}
incident_check_firewall() {
	answer_checks 200 && drop 4 ip saddr 10.0.0.0/30
	register_at 10.0.0.4
	details '10.0.0.4:2379: member n.: no response within'
	expect service 'service shop.*no response' 'shows the reasons' on 4 nft flush ruleset
}
register_check() { c service register shop --id a --address 10.0.0.4 --port "$1" --check "$2" --check-interval 2s "${@:3}"; }

# replace_check REASON PORT CHECK [FLAG]...
replace_check() { prints "$1" follow 'service ls' && register_check "${@:2}" && await prints ' up ' follow 'service ls'; }
incident_check_404() {
	balance 'mode http' 'http-request return status 404 unless { path /ready }' 'http-request return status 200'
	register_check 2379 /health
	expect service 'service shop.*HTTP status 404' 'shows the reasons' replace_check 'HTTP status 404' 2379 /ready
}
incident_check_slow() {
	balance 'mode http' 'timeout tarpit 8s' 'http-request tarpit deny_status 200 if { path /health }' 'http-request return status 200'
	register_check 2379 /health
	expect service 'service shop.*no response within .* on an open connection' 'shows the reasons' replace_check 'no response' 2379 /ready
}

# Doctor names the status, but not the header Host as its cause.
incident_check_host() {
	balance 'mode http' 'http-request return status 400 unless { hdr(host) shop.test }' 'http-request return status 200'
	register_check 2379 /health
	expect service 'service shop.*HTTP status 400' \
		'shows the reasons' replace_check 'HTTP status 400' 2379 /health --check-header 'Host: shop.test'
}
incident_check_grpc_missing() {
	balance 'bind :8080 proto h2' 'mode http' 'http-request return status 200 hdr grpc-status 12' \
		'http-after-response set-header content-type application/grpc'
	register_check 8080 grpc
	details 'no gRPC health service'
	expect service 'service shop.*instances down' 'shows the reasons' replace_check 'no gRPC health service' 8080 tcp
}
serve_tls() {
	certify_machine 4 "$1" && cat n4.pem n4.key >shop.pem
	balance 'bind :8443 ssl crt shop.pem' 'mode http' 'http-request return status 200'
}
prepare_check_tls() { authority ca && authority other && export SSL_CERT_FILE=$PWD/ca.pem; }
incident_check_tls() {
	serve_tls other
	c service register shop --id a --address 10.0.0.4 --port 8443 --check https://10.0.0.4:8443/health --check-interval 2s
	details '10.0.0.4:8443: .*x509'
	expect service 'service shop.*unknown authority' 'shows the reasons' serve_tls ca
}
prepare_checks_off() { flags+=(--no-health-checks); }
incident_checks_off() {
	answer_checks 200 && register_at 10.0.0.4
	details 'no member runs health checks'
	finds service_gone 'service shop has had no result' 'without --no-health-checks'
	flags=() && restart 3 && await prints ' up ' follow 'service ls'
}
replace_name() { prints 'no such host' follow 'service ls' && register_at 10.0.0.4; }
incident_container_name() {
	publish 4 && answer_checks 200 && register_at container.test
	details 'lookup container.test'
	expect service 'service shop.*no such host' 'shows the reasons' replace_name
}
incident_loopback_service() {
	c service register shop --id a --address 127.0.0.1 --port 8080 --ttl 10m
	details 127.0.0.1:8080
	expect service_gone 'service shop has a loopback address' 'register it with an address' register_shop
}
incident_invalid_registration() {
	register_shop && c put _concord/services/shop/b '{"address":"10.0.0.5","port":"80"}'
	details 'shop/b.*port has the wrong type'
	prints shop/b c service ls shop --all
	expect service_gone 'service shop has an invalid registration' 'delete its key' c del _concord/services/shop/b
}
run_shop() {
	"$CONCORD" service register shop --id "$2" --address "10.0.0.$1" --port 80 --keep-alive &
	pids[$1]=$!
	await prints "10.0.0.$1" c service ls shop
}
rename_shop() { stop 7 && run_shop 7 b && grep 10.0.0.8 output; }
incident_same_instance_id() {
	run_shop 7 a && run_shop 8 a
	details '10.0.0.8.*has replaced.*10.0.0.7'
	expect service_gone 'service shop have the same ID a' 'an ID of its own' rename_shop
}
render_mode() {
	c put app/mode old && echo '{{ key "app/mode" }}' >template
	launch 4 template template result --report web "$@"
	await grep old result
}
incident_template_key() {
	render_mode && c del app/mode
	details 'pid [0-9]+.*key of the template does not exist'
	expect configuration 'could not apply its configuration' 'correct the keys' c put app/mode new
}
incident_reload_fails() {
	render_mode --reload 'test ! -e broken' && touch broken && c put app/mode new
	details 'reload'
	expect configuration 'could not apply its configuration' 'or the program' rm broken
}
allow_output() { prints 'permission denied' follow readers && chmod 755 etc && await grep new etc/result; }
incident_template_unwritable() {
	wrap unprivileged setpriv --bounding-set -dac_override
	c put app/mode old && echo '{{ key "app/mode" }}' >template && mkdir etc
	CONCORD=./unprivileged launch 4 template template etc/result --report web
	await grep old etc/result
	chmod 555 etc && c put app/mode new
	details 'the output cannot be written.*permission denied'
	expect configuration '"web" could not apply its configuration' 'the program and its files' allow_output
}
restart_worker() { prints running follow 'queue ls' && stop 4 && start_worker; }
incident_hung_worker() {
	launch 4 queue work mails -- sleep 500
	c queue add mails x && c queue add mails y
	details "process ${pids[4]} on"
	expect waiting 'queue "mails".*a job has been running for' 'restart the workers that hang' restart_worker
}
incident_failing_job() {
	launch 4 queue work mails --max-retry-delay 2s -- cat recipients
	c queue add mails x
	details 'recipients: No such file'
	expect queue 'queue "mails" keep failing' 'repair the worker' touch recipients
}
install_renderer() { prints 'render.*not found' follow 'queue ls' && ln -s /bin/true render; }
incident_missing_interpreter() {
	launch 4 queue work mails --max-retry-delay 2s -- sh -c ./render
	c queue add mails x
	details 'exit code 127.*render'
	expect queue 'queue "mails" keep failing' 'repair the worker' install_renderer
}

# Doctor names the refused connection, but not the listen address of the service.
listen_at() { balance "bind $1:8080" 'mode http' 'http-request return status 200'; }
expose_shop() { prints 'connection refused' follow 'service ls' && listen_at 10.0.0.4 && await prints ' up ' follow 'service ls'; }
incident_service_binds_localhost() {
	listen_at 127.0.0.1 && register_check 8080 /health
	details '10.0.0.4:8080: connect: connection refused'
	expect service 'service shop.*connection refused' 'shows the reasons' expose_shop
}

# Doctor says that the file is busy. Only the log of the program names the mount point.
unmount_output() { prints 'resource busy' follow readers && umount result && await grep new result; }
incident_template_bind_mount() {
	render_mode && cp result outside && mount --bind outside result && c put app/mode new
	details 'the output cannot be written.*resource busy'
	expect configuration '"web" could not apply its configuration' 'the program and its files' unmount_output
}
spare_jobs() { prints 'exit code 137' follow 'queue ls' && touch spared && await test -e finished; }
incident_job_killed() {
	launch 4 queue work mails --max-retry-delay 2s -- sh -c '[ -e spared ] || kill -KILL $$; touch finished'
	c queue add mails x
	details 'exit code 137'
	expect queue 'queue "mails" keep failing' 'repair the worker' spare_jobs
}
restore_shop() { prints "$1" follow 'service ls' && answer_checks 200 && await prints ' up ' follow 'service ls'; }
incident_check_502() {
	answer_checks 502 && register_at 10.0.0.4
	expect service 'service shop.*HTTP status 502' 'shows the reasons' restore_shop 'HTTP status 502'
}

# The mock greets only after the request, so that the check always fails with the same error.
incident_check_ssh_port() {
	CONCORD=python3 launch 4 -c '
import contextlib, socket
server = socket.create_server(("", 2379), reuse_port=True)
while True:
    with contextlib.suppress(OSError), server.accept()[0] as connection:
        connection.recv(4096)
        connection.send(b"SSH-2.0-mock\r\n")'
	await prints :2379 on 4 ss -ltn
	register_at 10.0.0.4
	details 'malformed HTTP response "SSH-2.0'
	expect service 'service shop.*instances down' 'shows the reasons' restore_shop SSH-2.0
}
free_output() { prints 'no space left' follow readers && rm n4/other && await grep new n4/result; }
incident_template_disk_full() {
	c put app/mode old && echo '{{ key "app/mode" }}' >template && mount -o remount,size=1m n4
	launch 4 template template n4/result --report web
	await grep old n4/result
	cp /dev/zero n4/other || c put app/mode new
	details 'the output cannot be written.*no space left'
	expect configuration '"web" could not apply its configuration' 'the program and its files' free_output
}
