package sys_test

import (
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/sys/cmdline"
	"github.com/concord-kv/concord/kv"
)

func TestCommandLineRedact(t *testing.T) {
	token := kv.NewSecretToken()
	for line, want := range map[string]string{
		"join --dir d " + token:                  "join --dir d ***",
		"join -- " + token + " x":                "join -- *** x",
		"serve --secret=s --name n":              "serve --secret=*** --name n",
		"serve --secret s --name n":              "serve --secret *** --name n",
		"serve --secret-file f --name secret x":  "serve --secret-file f --name secret x",
		"serve --data-dir /srv/concord_data":     "serve --data-dir /srv/concord_data",
		"serve --trace-endpoint=https://u:p@a:1": "serve --trace-endpoint=https://***@a:1",
	} {
		if got := strings.Join(cmdline.Redact(strings.Fields(line)), " "); got != want {
			t.Errorf("%s: got %s, want %s", line, got, want)
		}
	}
}
