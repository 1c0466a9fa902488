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
	for name in n1 n2 n3; do remote $name 'dpkg -i concord_*.deb'; done
	remote n1 'concord init --start --cluster prod'
	for name in n2 n3; do remote $name "concord join $(remote n1 'concord cluster invite' | cat)"; done
	remote n1 'concord token create --name alice --role root --login' | concord login
	concord put greeting hello
)

# go runs in the checkout. With $CONCORD, it builds nothing.
go() {
	case $1,${MANUAL_PREBUILT:+prebuilt} in
	test,*) ;; # a step of .ci/run
	install,prebuilt) ;;
	run,prebuilt) concord "${@:3}" ;;
	*) GOBIN=$MANUAL_HOME/go/bin command go -C "$MANUAL_SOURCE" "$@" ;;
	esac
}

# mock_consul returns one key on the port of Consul. 'make consul' tests the import with a real Consul.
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
