package render

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/cost"
)

// A template is a program, and may run for any time. It must end soon after its context.
func FuzzRender(f *testing.F) {
	const long = `{{$a := printf "%40000d" 1}}`
	for _, seed := range []string{
		`{{range service "web"}}{{hostPort .Address .Port}} {{.Tags | join ","}}{{end}}`,
		`{{tree "app" | explode | toYAML | indent 2}}{{(key "docs/pool.json" | parseJSON).clients | add 1}}`,
		`{{range 300000000}}{{end}}`,
		`{{with 1}}{{if 0}}{{else}}{{range loop 20000}}{{range loop 20000}}{{end}}{{end}}{{end}}{{end}}`,
		`{{define "a"}}{{if .}}{{template "a" subtract 1 .}}{{template "a" subtract 1 .}}{{end}}{{end}}{{template "a" 22}}`,
		long + `{{replaceAll " " $a $a | len}}`,
		long + `{{replaceAll " " "," $a | split "," | join $a | len}}`,
		long + `{{regexReplaceAll " " $a (slice $a 33000) | len}}`,
	} {
		f.Add(seed)
	}
	store := exampleStore(f)
	f.Fuzz(func(t *testing.T, text string) {
		if strings.Contains(text, "lookupIP") { // would use the network
			return
		}
		defer cost.Limit{Time: 2 * time.Second, Bytes: 4 * maxOutputBytes}.Start(t)()
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		defer cancel()
		if out, err := renderText(ctx, store, text); err != nil && out != "" {
			t.Errorf("%q: got the error %v together with an output", text, err)
		}
	})
}
