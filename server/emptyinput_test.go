package server

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
)

// Only these parameters and fields accept an empty value or 0, because it has a meaning. Entries
// are NAME or PATH?NAME.
var (
	emptyParams = strings.Fields("prefix start start-after continue reason value keys-only sizes hide-internal changed initial prev")
	zeroParams  = strings.Fields("min-rev data-bytes")
	emptyFields = strings.Fields(`/v1/txn?value_base64 mod_revision create_revision version remove_after state reason output rate watches leases
user password token name ttl_ms voters history_ms history_bytes data data_base64 leader_zone max_keys /v1/cluster/schemas/check?value`)
	// The handlers receive the difference between these fields and absent ones, and check them.
	checkedFields = strings.Fields("key end prefix put get get_prefix delete delete_prefix rev at max_age_ms max_bytes headers " +
		"destination interval_ms keep_all_ms keep_daily keep_weekly keep_monthly")
	wordInError = map[string]string{"consistency": "consistency|read level", "where": "is empty"}
)

func isListed(list []string, route *httpapi.Route, name string) bool {
	return slices.Contains(list, name) || slices.Contains(list, route.Path+"?"+name)
}

// TestEmptyInput checks that no route treats an empty value or 0 as if it were absent, or ignores a
// body.
func TestEmptyInput(t *testing.T) {
	t.Parallel()
	node, err := concord.Open(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	m := newMemberServer(t, node)
	defer func() {
		if err := m.end(); err != nil {
			t.Error(err)
		}
	}()
	expect := func(method, target, body string, status int, want string) {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second) // for a stream that starts by mistake
		defer cancel()
		w := httptest.NewRecorder()
		m.router.ServeHTTP(w, httptest.NewRequestWithContext(ctx, method, target, strings.NewReader(body)))
		if w.Code != status || !regexp.MustCompile(want).Match(w.Body.Bytes()) {
			t.Errorf("%s %s %s: got %d %s, want %d with %q", method, target, body, w.Code, w.Body, status, want)
		}
	}
	for _, route := range m.router.APIRoutes() {
		for name, value := range emptyValues(&route) {
			body := "{}"
			if route.Path == wire.AddJob.Path && route.Method == wire.AddJob.Method {
				body = `{"data":""}`
			}
			expect(route.Method, targetWith(&route, name, value), body, 400, cmp.Or(wordInError[name], name))
		}
		if d := route.Declaration; d != nil && d.HasBody() {
			eachOptionalField(d.Request, "%s", func(name, body string) {
				if !isListed(emptyFields, &route, name) && !isListed(checkedFields, &route, name) {
					expect(route.Method, targetWith(&route, "", ""), body, 400, name+" cannot be")
				}
			})
		} else if route.Method == http.MethodDelete && !route.Lenient || d != nil && route.Method != http.MethodGet && !route.Lenient {
			expect(route.Method, targetWith(&route, "", ""), `{"ttl":1}`, 400, "body")
		}
	}
	for _, c := range [][4]string{
		{"PUT", "/v1/keys/k?ttl=0", "", "ttl"}, {"PUT", "/v1/services/s?ttl=0s", "", "ttl"}, {"POST", "/v1/locks/l?wait=0", "", "wait"},
		{"PUT", "/v1/services/s", `{"check":{"interval":"0s"}}`, "interval"}, {"PUT", "/v1/services/s", `{"meta":{"a":null}}`, "null"},
		{"PUT", "/v1/services/s", `{"address":"a","port":1,"disabled":true}`, "service-maintenance"},
		{"PUT", "/v1/services/s", `{"address":"a","port":1,"state":"down"}`, "service-maintenance"},
		{"POST", "/v1/txn", `{"if":[{"key":"k","exists":true,"mod_revision":null}]}`, "null"},
		{"POST", "/v1/txn", `{"then":[{"put":"k","value":1,"ttl":""}]}`, "ttl"}, {"POST", "/v1/txn", `{"then":[{"put":"k","value":1,"ttl":0}]}`, "ttl"},
		{"POST", wire.Undo.Path, `{"rev":1,"prefix":null}`, "null"}, {"POST", wire.Undo.Path, `{"revisions":null}`, "null"},
		{"POST", wire.CreateToken.Path, `{"permissions":[{"access":"read","key":"a","end":""}]}`, "end"},
	} {
		expect(c[0], c[1], c[2], 400, c[3])
	}
	const ifEmpty = `{"if":[{"key":"k","exists":true,"value_base64":""}],"then":[{"put":"k","value":"x"}]}`
	expect("POST", "/v1/txn", `{"then":[{"put":"k","value_base64":""}]}`, 200, "")
	expect("POST", "/v1/txn", ifEmpty, 200, "")
	expect("POST", "/v1/txn", ifEmpty, 412, "")
}

// emptyValues yields the parameters of a route with the values that it must reject.
func emptyValues(route *httpapi.Route) iter.Seq2[string, string] {
	return func(yield func(string, string) bool) {
		for i, name := range route.Params {
			var schema string
			if route.Declaration != nil && name != wire.RequestIDParam {
				schema = route.Declaration.Params[i].Schema
			}
			if schema != wire.Flag && !isListed(emptyParams, route, name) && !yield(name, "") ||
				strings.Contains(schema, "integer") && !isListed(zeroParams, route, name) && !yield(name, "0") {
				return
			}
		}
	}
}

// targetWith returns a path with the required parameters of a route, and with one more unless name
// is empty.
func targetWith(route *httpapi.Route, name, value string) string {
	target, _, wildcard := strings.Cut(route.Path, "{")
	query := url.Values{}
	switch {
	case route.Path == wire.DeregisterInstance.Path && route.Method == http.MethodDelete:
		target += "k/id"
	case wildcard:
		target += "k"
	case name == "listed-at":
		query.Set("prefix", "k")
	case slices.Contains(route.Params, "key") && (route.Path != "/v1/keys" || route.Method != http.MethodGet):
		query.Set("key", "k")
	}
	if route.Declaration != nil {
		for _, p := range route.Declaration.Params {
			if p.Required {
				query.Set(p.Name, "5")
			}
		}
	}
	if route.Path == wire.GetDiff.Path && name != "at" {
		query.Set("rev", "1")
	}
	if name != "" {
		query.Set(name, value)
	}
	return target + "?" + query.Encode()
}

// eachOptionalField calls visit with a body for each optional text or number in t, in which this
// field is empty or 0.
func eachOptionalField(t reflect.Type, body string, visit func(name, body string)) {
	for _, f := range reflect.VisibleFields(t) {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		inner, body := f.Type, fmt.Sprintf(body, `{"`+name+`":%s}`)
		if inner.Kind() == reflect.Pointer {
			inner = inner.Elem()
		}
		switch kind := inner.Kind(); {
		case name == "":
		case kind == reflect.Struct:
			eachOptionalField(inner, body, visit)
		case kind == reflect.Slice && inner.Elem().Kind() == reflect.Struct:
			eachOptionalField(inner.Elem(), fmt.Sprintf(body, "[%s]"), visit)
		case options == "":
		case kind == reflect.String:
			visit(name, fmt.Sprintf(body, `""`))
		case kind == reflect.Int || kind == reflect.Int64:
			visit(name, fmt.Sprintf(body, "0"))
		}
	}
}
