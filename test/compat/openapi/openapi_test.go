// Package openapi validates requests to a member and its responses against api/openapi.yaml.
// It is a module of its own, so that Concord does not depend on the validator.
package openapi

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	yaml "github.com/pb33f/go-yaml"
	"github.com/pb33f/libopenapi"
	validator "github.com/pb33f/libopenapi-validator"
	"github.com/pb33f/libopenapi-validator/errors"
	"github.com/pb33f/libopenapi-validator/schema_validation"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/api"
	"github.com/concord-kv/concord/schema"
	"github.com/concord-kv/concord/server"
)

// request is a request, the expected status, and the schema of the response if the description
// allows several responses. The requests run in this order.
type request struct {
	line, header, body string
	status             int
	schema             string
}

const jsonBody = "Content-Type: application/json"

var requests = []request{
	{"GET /v1/openapi.yaml", "", "", 200, ""},
	{"PUT /v1/keys/a", "", "text", 201, ""},
	{"PUT /v1/keys/b?ttl=1h", "If-None-Match: *", `{"port":1}`, 201, ""},
	{"PUT /v1/keys/b", "If-None-Match: *", "x", 412, ""},
	{"PUT /v1/keys?key=%FF", "", "\xff", 201, ""},
	{"GET /v1/keys/a", "", "", 200, ""},
	{"GET /v1/keys/b?consistency=eventual", "Accept: application/json", "", 200, "SingleKey"},
	{"GET /v1/keys/a", `If-None-Match: "2"`, "", 304, ""},
	{"GET /v1/keys/missing", "", "", 404, "Error"},
	{"GET /v1/keys?key=a", "Accept: application/json", "", 200, "SingleKey"},
	{"GET /v1/keys", "", "", 200, "KeyList"},
	{"GET /v1/keys?prefix=a&limit=1&keys-only=true", "", "", 200, "KeyList"},
	{"GET /v1/keys?limit=1", "", "", 200, "KeyList"},
	{"GET /v1/keys?delimiter=/", "", "", 200, "KeyList"},
	{"GET /v1/keys?where=prot%3D%3D1", "", "", 200, "KeyList"},
	{"PATCH /v1/keys/b", "Content-Type: application/merge-patch+json", `{"port":null}`, 200, ""},
	{"PATCH /v1/keys?key=b", jsonBody, `{"port":2}`, 200, ""},
	{"POST /v1/txn", jsonBody, `{"if":[{"key":"a","exists":true}],"then":[{"put":"c/d","value":"1"},{"get_prefix":""}]}`, 400, ""},
	{"POST /v1/txn", jsonBody, `{"if":[{"key":"a","exists":true}],"then":[{"put":"c/d","value":"1"},{"get":"a"},{"delete":"x"}]}`, 200, ""},
	{"POST /v1/txn", jsonBody, `{"if":[{"key":"a","exists":false}],"then":[{"put":"a","value":"1"}]}`, 412, ""},
	{"GET /v1/keys?delimiter=/", "", "", 200, "KeyList"},
	{"GET /v1/revision?at=1ms", "", "", 200, ""},
	{"GET /v1/revision?at=24h", "", "", 400, "Error"},
	{"DELETE /v1/keys/a", "", "", 200, ""},
	{"DELETE /v1/keys/a", "", "", 404, "Error"},
	{"DELETE /v1/keys?prefix=c/", "", "", 200, ""},
	{"GET /v1/cluster/status", "", "", 200, ""},
	{"GET /v1/cluster/members", "", "", 200, ""},
	{"GET /v1/cluster/autopilot", "", "", 200, ""},
	{"PUT /v1/cluster/autopilot", jsonBody, `{"enabled":false}`, 200, ""},
	{"GET /v1/cluster/reads", "", "", 200, ""},
	{"PUT /v1/cluster/reads", jsonBody, `{"leader_reads":false}`, 200, ""},
	{"GET /v1/cluster/level", "", "", 200, ""},
	{"PUT /v1/cluster/level", jsonBody, `{"level":4}`, 200, ""},
	{"PUT /v1/cluster/quotas", jsonBody, `{"prefix":"q/","max_keys":1}`, 200, ""},
	{"GET /v1/cluster/quotas", "", "", 200, ""},
	{"DELETE /v1/cluster/quotas?prefix=q/", "", "", 200, ""},
	{"PUT /v1/cluster/schemas", jsonBody, `{"prefix":"s/","document":"{\"additionalProperties\":false}"}`, 200, ""},
	{"GET /v1/cluster/schemas?prefix=s/", "", "", 200, ""},
	{"POST /v1/cluster/schemas/check", jsonBody, `{"writes":[{"key":"s/a","value":"1"}]}`, 200, ""},
	{"DELETE /v1/cluster/schemas?prefix=s/", "", "", 200, ""},
	{"GET /v1/cluster/backups", "", "", 200, ""},
	{"PUT /v1/cluster/backups", jsonBody, `{"interval_ms":9223372036854775807}`, 400, ""},
	{"DELETE /v1/cluster/backups", "", "", 200, ""},
	{"POST /v1/cluster/leave", jsonBody, `{}`, 409, ""},
	{"POST /v1/cluster/demote", jsonBody, `{"member":"nobody"}`, 404, ""},
	{"POST /v1/cluster/promote", jsonBody, `{"member":"nobody"}`, 404, ""},
	{"POST /v1/auth/tokens", jsonBody, `{"name":"ci","roles":["root"]}`, 200, ""},
	{"POST /v1/auth/offboard", jsonBody, `{"who":"ci","dry_run":true}`, 200, ""},
	{"GET /v1/auth/expired-tokens", "", "", 200, ""},
	{"PATCH /v1/cluster/secret-keys", jsonBody, `{"patterns":["*password"]}`, 200, ""},
	{"GET /v1/cluster/secret-keys", "", "", 200, ""},
	{"PATCH /v1/auth/tokens/ci", jsonBody, `{"rate":100,"leases":0}`, 200, ""},
	{"GET /v1/cluster/callers", "", "", 200, ""},
	{"GET /v1/cluster/diagnosis?since=1h", "", "", 200, ""},
	{"PUT /v1/cluster/leases", jsonBody, `{"protect":true}`, 200, ""},
	{"GET /v1/cluster/leases", "", "", 200, ""},
	{"GET /v1/auth/tokens", "", "", 200, ""},
	{"POST /v1/auth/can", jsonBody, `{"who":"token:ci","access":"read","key":"a"}`, 200, ""},
	{"DELETE /v1/auth/tokens/ci", "", "", 200, ""},
	{"GET /v1/auth/self", "", "", 200, ""},
	{"GET /v1/auth/users", "", "", 200, ""},
	{"GET /v1/auth/roles", "", "", 200, ""},
	{"GET /v1/auth/readers?key=a", "", "", 200, ""},
	{"GET /v1/auth/issuers", "", "", 200, ""},
	{"GET /v1/auth/logins", "", "", 200, ""},
	{"DELETE /v1/auth/logins/0123456789abcdef", "", "", 404, ""},
	{"POST /v1/auth/can-jwt", jsonBody, `{"jwt":"a.b.c","permission":{"access":"read","key":"k"}}`, 200, ""},
	{"GET /v1/login", "", "", 200, ""},
	{"DELETE /v1/login", "Concord-Cookie: true", "", 200, ""},
	{"GET /v1/leases", "", "", 200, ""},
	{"GET /v1/cluster/samples", "", "", 200, ""},
	{"GET /v1/keys?delimiter=/&sizes=true", "", "", 200, "KeyList"},
	{"PUT /v1/keys/c", "Content-Type: application/vnd.concord.value+json", `{"value":"a"}`, 201, ""},
	{"DELETE /v1/keys/c", "Concord-Request-ID: 0123456789abcdef:1", "", 200, ""},
	{"POST /v1/leases?ttl=1h&id=a", "", "", 200, ""},
	{"POST /v1/leases?ttl=1h&id=b", "", "", 200, ""},
	{"POST /v1/leases?ttl=1h&id=c", "", "", 200, ""},
	{"PUT /v1/leases/a", "", "", 200, ""},
	{"POST /v1/locks/deploy?lease=a&value=v", "", "", 200, ""},
	{"PUT /v1/locks/deploy?lease=a", "", "", 200, ""},
	{"GET /v1/leases/a", "", "", 200, ""},
	{"POST /v1/queue-claims/q?lease=b", "", "", 200, ""},
	{"POST /v1/queues/q?id=first", jsonBody, `{"data":"a"}`, 200, ""},
	{"POST /v1/queues/q", jsonBody, `{"data_base64":"/w=="}`, 200, ""},
	{"POST /v1/queue-claims/q?lease=b", "", "", 200, ""},
	{"PUT /v1/queue-claims/q?lease=b", "", "", 200, ""},
	{"PATCH /v1/queue-claims/q?lease=b&max-attempts=1", jsonBody, `{"reason":"broken"}`, 200, ""},
	{"POST /v1/queue-claims/q?lease=c", "", "", 200, ""},
	{"GET /v1/queues", "", "", 200, ""},
	{"GET /v1/queues/q", "", "", 200, ""},
	{"DELETE /v1/queue-claims/q?lease=c", "", "", 200, ""},
	{"DELETE /v1/queue-claims/q?lease=c", "", "", 409, "Error"},
	{"POST /v1/failed-jobs/q?entry=x", "", "", 409, "Error"},
	{"GET /v1/locks", "", "", 200, ""},
	{"GET /v1/locks/deploy", "", "", 200, ""},
	{"PUT /v1/services/web?ttl=1h", jsonBody, `{"address":"10.0.0.5","port":80,"tags":["v2"],"meta":{"zone":"a"}}`, 200, ""},
	{"PUT /v1/services/db", jsonBody, `{"address":"127.0.0.1","port":1,"check":{"url":"tcp","interval":"1h"}}`, 200, ""},
	{"GET /v1/services", "", "", 200, "Services"},
	{"GET /v1/services?format=prometheus", "", "", 200, "Targets"},
	{"GET /v1/services/db?all=true", "", "", 200, "Service"},
	{"GET /v1/services/web?format=hosts&tag=v2", "", "", 200, ""},
	{"DELETE /v1/services/web", "", "", 400, "Error"},
	{"GET /v1/log-level", "", "", 501, ""},
}

// startMember returns the address of a new member.
func startMember(t *testing.T) string {
	t.Helper()
	node, err := concord.Open(t.Context(), t.TempDir(), concord.Name("n1"), concord.Schemas(schema.Compile))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Close() })
	if err := node.Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s, err := server.New(node, node, server.Config{Listeners: []net.Listener{l}})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return "http://" + l.Addr().String()
}

func text(all []*errors.ValidationError) string {
	var out []string
	for _, e := range all {
		out = append(out, e.Message+": "+e.Reason)
		for _, s := range e.SchemaValidationErrors {
			out = append(out, "  "+s.Reason)
		}
	}
	return strings.Join(out, "\n")
}

type object = map[string]any

// withVariants returns the description with the forms in x-variants, which the validator would
// ignore.
func withVariants(t *testing.T) []byte {
	t.Helper()
	var document object
	if err := yaml.Unmarshal(api.OpenAPI, &document); err != nil {
		t.Fatal(err)
	}
	mergeVariants(document)
	for _, name := range []string{"AcceptJSON", "ValueType"} { // they select the JSON form
		document["components"].(object)["parameters"].(object)[name].(object)["required"] = false
	}
	text, err := yaml.Marshal(document)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func mergeVariants(o object) {
	variants, _ := o["x-variants"].(object)
	delete(o, "x-variants")
	for mediaType, variant := range variants {
		content := o["content"].(object)
		if usual, ok := content[mediaType].(object); ok {
			variant = object{"schema": object{"anyOf": []any{usual["schema"], variant.(object)["schema"]}}}
		}
		content[mediaType] = variant
	}
	for _, value := range o {
		if child, ok := value.(object); ok {
			mergeVariants(child)
		}
	}
}

// TestDescription validates the description itself, and a request and response of each kind.
func TestDescription(t *testing.T) {
	document, err := libopenapi.NewDocument(withVariants(t))
	if err != nil {
		t.Fatal(err)
	}
	v, problems := validator.NewValidator(document)
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	if ok, problems := v.ValidateDocument(); !ok {
		t.Fatal(text(problems))
	}
	model, err := document.BuildV3Model()
	if err != nil {
		t.Fatal(err)
	}
	schemas := schema_validation.NewSchemaValidator()
	check := func(name, what string, body []byte) {
		t.Helper()
		if ok, problems := schemas.ValidateSchemaBytes(model.Model.Components.Schemas.GetOrZero(name).Schema(), body); !ok {
			t.Errorf("%s: %s is not a valid %s:\n%s", what, body, name, text(problems))
		}
	}
	base := startMember(t)
	for _, c := range requests {
		method, target, _ := strings.Cut(c.line, " ")
		build := func() *http.Request {
			r, err := http.NewRequestWithContext(t.Context(), method, base+target, strings.NewReader(c.body))
			if err != nil {
				t.Fatal(err)
			}
			if name, value, ok := strings.Cut(c.header, ": "); ok {
				r.Header.Set(name, value)
			}
			return r
		}
		if ok, problems := v.ValidateHttpRequest(build()); !ok && c.status < 400 {
			t.Errorf("%s: the request does not match the description:\n%s", c.line, text(problems))
		}
		resp, err := http.DefaultClient.Do(build())
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if err != nil || resp.StatusCode != c.status {
			t.Errorf("%s: %s %s (%v), want %d", c.line, resp.Status, body, err, c.status)
		}
		resp.Body = io.NopCloser(bytes.NewReader(body))
		if ok, problems := v.ValidateHttpResponse(build(), resp); !ok && len(body) > 0 {
			t.Errorf("%s: the response does not match the description: %s\n%s", c.line, body, text(problems))
		}
		if c.schema != "" {
			check(c.schema, c.line, body)
		}
	}
	for _, event := range events(t, base+"/v1/watch?initial&prev&where=port%3E0", base+"/v1/keys/b") {
		check("Changes", "GET /v1/watch", []byte(event))
	}
}

// events returns the data of the events of a stream. After the first event, it writes the key at a
// URL, deletes it, and then reads two further events.
func events(t *testing.T, stream, key string) (out []string) {
	t.Helper()
	send := func(method, url, body string) *http.Response {
		r, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		return resp
	}
	resp := send(http.MethodGet, stream, "")
	defer resp.Body.Close()
	data := ""
	for lines := bufio.NewScanner(resp.Body); len(out) < 3 && lines.Scan(); {
		if part, ok := strings.CutPrefix(lines.Text(), "data: "); ok {
			data += part
			continue
		}
		if data == "" {
			continue
		}
		out = append(out, data)
		if len(out) == 1 {
			_ = send(http.MethodPut, key, `{"port":3}`).Body.Close()
			_ = send(http.MethodDelete, key, "").Body.Close()
		}
		data = ""
	}
	if len(out) != 3 {
		t.Errorf("got %d events, want 3", len(out))
	}
	return out
}
