# shellcheck shell=bash
# Functions for the hidden commands in the pages of the manual. .ci/manual exports them.

# open_shell becomes a shell on a machine, or without an argument in the directory of the reader.
open_shell() {
	local pid=MANUAL_PID_${1:-}
	[ $# = 0 ] || exec nsenter -t "${!pid}" --all env -i -C /root HOME=/root PATH=/usr/sbin:/usr/bin:/sbin:/bin TZ=UTC NO_COLOR=1 bash -o pipefail
	cd "$MANUAL_HOME" && exec bash -o pipefail
}

# remote runs a command on a machine: remote MACHINE COMMAND
remote() { (open_shell "$1" <<<"$2"); }

# start_cluster creates the cluster of docs/guides/install.md, and a profile for the reader.
start_cluster() (
	set -e
	for name in n1 n2 n3; do remote $name 'command -v concord || dpkg -i concord_*.deb'; done
	remote n1 'concord init --start --cluster prod'
	for name in n2 n3; do remote $name "concord join $(remote n1 'concord cluster invite' | cat)"; done
	remote n1 'concord token create --name alice --role root --login' | concord login
	concord put greeting hello
)

# etcd_member runs one of three members of 'concord etcd', with the ports N2379 and N2380:
# etcd_member N [FLAG]...
etcd_member() {
	local url=http://127.0.0.1:
	concord etcd --name "n$1" --data-dir "e$1" --initial-cluster "n1=${url}12380,n2=${url}22380,n3=${url}32380" \
		--listen-client-urls "$url${1}2379" --advertise-client-urls "$url${1}2379" \
		--listen-peer-urls "$url${1}2380" --initial-advertise-peer-urls "$url${1}2380" "${@:2}"
}

# go runs in the checkout. With $CONCORD, it builds nothing.
go() {
	case $1,${MANUAL_PREBUILT:+prebuilt} in
	test,*) ;; # a step of .ci/run
	install,prebuilt) ;;
	run,prebuilt) concord "${@:3}" ;;
	*) GOBIN=$MANUAL_HOME/go/bin command go -C "$MANUAL_SOURCE" "$@" ;;
	esac
}

# mock_consul returns one key on the port of Consul. 'make compat SUITE=consul' tests the import
# with a real Consul.
mock_consul() {
	python3 - <<'EOF'
from http.server import BaseHTTPRequestHandler, HTTPServer

class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("X-Consul-Index", "7")
        self.end_headers()
        self.wfile.write(b'[{"Key": "web/port", "Value": "ODA4MA=="}]')

HTTPServer(("127.0.0.1", 8500), Handler).serve_forever()
EOF
}

# start_s3 runs an S3 server with the bucket "backups" as https://s3.example.com. All machines trust
# it.
start_s3() {
	local name dist=$MANUAL_HOME/../dist
	openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=s3 -addext subjectAltName=DNS:s3.example.com \
		-keyout "$dist/s3.key" -out "$dist/s3.pem" || return
	printf '[default]\naws_access_key_id = manual\naws_secret_access_key = manual\n' >"$dist/s3-credentials"
	("$MANUAL_DIR/fakes3" 10.0.0.100:443 "$dist/s3.pem" "$dist/s3.key" &>/dev/null &)
	echo '10.0.0.100 s3.example.com' >>/etc/hosts
	for name in "${!MANUAL_PID_@}"; do
		remote "${name#MANUAL_PID_}" 'echo 10.0.0.100 s3.example.com >>/etc/hosts && install -m 644 /dist/s3.pem /etc/ssl/certs' || return
	done
	curl -sS --retry 60 --retry-delay 1 --retry-connrefused --cacert "$dist/s3.pem" https://s3.example.com
}

# start_issuers imitates the issuers of the guide, and replaces the browser with curl.
start_issuers() {
	local names="login.example.com gitlab.com token.actions.githubusercontent.com"
	openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=issuer -addext "subjectAltName=DNS:${names// /,DNS:}" \
		-keyout issuer.key -out issuer.pem || return
	("$MANUAL_DIR/fakeissuer" 127.0.0.1:443 issuer.pem issuer.key &>/dev/null &)
	echo "127.0.0.1 $names" >>/etc/hosts
	export SSL_CERT_FILE=$PWD/issuer.pem CURL_CA_BUNDLE=$PWD/issuer.pem BROWSER='curl -sL'
	curl -sS --retry 60 --retry-delay 1 --retry-connrefused https://login.example.com
}

# use_s3 gives a machine with the package the settings for the server of start_s3: use_s3 MACHINE
use_s3() {
	remote "$1" 'install -o concord -m 600 /dist/s3-credentials /etc/concord &&
		printf "backup-s3-%s\n" "credentials: /etc/concord/s3-credentials" "endpoint: https://s3.example.com" >>/etc/concord/concord.yaml'
}

# local_time_is creates the time zone "Manual" on a machine, in which a minute starts now:
# local_time_is MACHINE HH:MM
local_time_is() {
	local offset=$(($(date -d "$2" +%s) - $(date +%s))) sign=
	[ $offset -ge 0 ] || { sign=- && offset=$((-offset)); }
	remote "$1" "echo 'Zone Manual $sign$(date -d @$offset +%T) - UTC' | zic -d /usr/share/zoneinfo -"
}
