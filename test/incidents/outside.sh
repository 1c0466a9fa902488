# shellcheck shell=bash
# The incidents of the script run in which a proxy, a collector or a resolver is at fault.

prepare_s3_lost_route() { use_s3; }
incident_s3_lost_route() {
	serve_s3 "http-request return status 404 content-type text/plain string 'default backend'" && keep c put k v
	expect backups 'does not answer like S3.*404.*default backend' 'check its routes' serve_s3
}
prepare_s3_maintenance_page() { use_s3; }
incident_s3_maintenance_page() {
	serve_s3 'http-request return status 200 content-type text/html string <h1>Maintenance</h1> if METH_PUT' && keep c put k v
	expect backups 'does not answer like S3.*200.*Maintenance' 'check its routes' serve_s3
}
ask_for_tag() { printf '\0\1\0\0\0\1\0\0\0\0\0\0\4blue\4shop\7service\7concord\0\0\1\0\1' >/dev/udp/10.0.0.3/8600; }
prepare_unknown_tag() { flags+=(--dns-addr :8600); }
incident_unknown_tag() {
	register_shop && keep ask_for_tag
	details 'blue.shop.service'
	expect stray_requests 'DNS queries.*are empty.*tag' 'register an instance with this tag' \
		c service register shop --id b --address 10.0.0.4 --port 8081 --ttl 10m --tag blue
}
collect_over_http() {
	python3 -c '
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
class Collector(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.end_headers()
ThreadingHTTPServer(("10.0.0.100", 4318), Collector).serve_forever()'
}
incident_collector_protocol() {
	local metrics=(--metrics-endpoint http://10.0.0.100:4318 --metrics-interval 1s)
	collect_over_http &
	await prints :4318 ss -ltn
	restart 3 "${metrics[@]}"
	finds exporter:n3 'n3: failed to export.*server preface' 'metrics-protocol'
	restart 3 "${metrics[@]}" --metrics-protocol http && sleep 12 && recovers
}
