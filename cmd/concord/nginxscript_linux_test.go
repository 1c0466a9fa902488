package main

import (
	"path/filepath"
	"testing"
)

// The script reloads nginx only if it runs and the upstream has changed.
func TestNginxUpstreamScript(t *testing.T) {
	t.Parallel()
	script, err := filepath.Abs("../../deploy/nginx/concord-upstream")
	if err != nil {
		t.Fatal(err)
	}
	out, err := newShell(t, startSignalServer(t), "SCRIPT="+script).run(`exec 2> errors; mkdir conf.d
		sed 's#/etc/nginx/##; s#/run/##; s#nginx -s reload#echo reload >> reloads#' "$SCRIPT" > upstream
		sh upstream web; cat conf.d/*; echo 1 > nginx.pid
		concord service register web --address ::1 --port 80 --weight 3 --ttl 1h > id
		sh upstream web; sh upstream web; cat conf.d/* reloads`)
	const want = "upstream web {\n    server 127.0.0.1:1 down;\n}\nupstream web {\n    server [::1]:80 weight=3;\n}\nreload\n"
	if err != nil || string(out) != want {
		t.Errorf("got %q and the error %v, want %q", out, err, want)
	}
}
