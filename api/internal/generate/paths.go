package main

import (
	"cmp"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// roles maps each administrative right to the built-in role that grants it. The role root has all
// these rights too.
var roles = map[kv.Right]string{
	kv.ManageCluster: kv.ClusterRole, kv.ManageAuth: kv.AuthAdminRole, kv.TakeBackup: kv.BackupRole, kv.ReadTelemetry: kv.TelemetryRole,
}

func (g *generator) addOperation(paths *yaml.Node, d *httpapi.Declaration) {
	if d.Summary == "" {
		g.failf("%s %s has no summary", d.Method, d.Path)
	}
	description := d.Description
	if role := roles[d.Right]; role != "" {
		description = strings.TrimSpace(description + "\n\nRequires the role root or " + role + ".")
	} else if d.Right != kv.AnyUser {
		description = strings.TrimSpace(description + "\n\nRequires the role root.")
	}
	op := mapping("summary", d.Summary, "description", description)
	path, parameters := strings.Replace(d.Path, "...}", "}", 1), sequence[any]()
	if _, name, ok := strings.Cut(strings.TrimSuffix(path, "}"), "{"); ok {
		wildcard := g.parameter(wire.Param{Name: name, Required: true, Description: d.Wildcard})
		set(wildcard, "in", "path")
		parameters.Content = append(parameters.Content, wildcard)
	}
	for _, p := range d.Params {
		parameters.Content = append(parameters.Content, g.parameter(p))
	}
	if len(parameters.Content) > 0 {
		set(op, "parameters", parameters)
	}
	if d.HasBody() {
		set(op, "requestBody", g.requestBody(d))
	}
	set(op, "responses", g.responses(d))
	merge(paths, mapping(path, mapping(strings.ToLower(d.Method), op)))
}

func (g *generator) parameter(p wire.Param) *yaml.Node {
	out := mapping("name", p.Name, "in", "query")
	if p.Required {
		set(out, "required", true)
	}
	if p.Schema == wire.Flag {
		set(out, "allowEmptyValue", true)
	}
	merge(out, mapping("schema", g.keywords(cmp.Or(p.Schema, "type: string")), "example", p.Example, "description", p.Description))
	return oneLine(out)
}

func (g *generator) requestBody(d *httpapi.Declaration) *yaml.Node {
	body, content := mapping(), mapping("schema", g.schema(d.Request))
	// Mark the request body as required if it has a required field or an example. Any other body is
	// optional, because the server treats a missing body as {}.
	if slices.ContainsFunc(g.fields(d.Request), func(f field) bool { return f.required }) || d.Example != "" {
		set(body, "required", true)
	}
	if d.Example != "" {
		set(content, "example", g.parse(d.Example))
	}
	set(body, "content", mapping("application/json", oneLine(content)))
	return body
}

func (g *generator) responses(d *httpapi.Declaration) *yaml.Node {
	variants := mapping()
	if d.Alternative != nil {
		variants = jsonContent(g.schema(reflect.TypeOf(d.Alternative)))
	}
	if d.Text {
		set(variants, "text/plain", g.keywords("schema: {type: string}"))
	}
	if d.Events {
		set(variants, "text/event-stream", g.keywords("schema: {type: string}"))
	}
	if d.EventData != nil {
		set(get(get(variants, "text/event-stream"), "schema"), "contentSchema", g.schema(reflect.TypeOf(d.EventData)))
	}
	success := mapping("description", cmp.Or(d.Result, "Done."))
	for _, h := range d.Headers {
		header := mapping("description", h.Description, "schema", g.keywords(cmp.Or(h.Schema, "type: string")))
		merge(success, mapping("headers", mapping(h.Name, oneLine(header))))
	}
	set(success, "content", jsonContent(g.schema(d.Response)))
	if len(variants.Content) > 0 { // in content, they would make the result of a generated client a union
		set(success, "x-variants", variants)
	}
	out := mapping("200", success)
	for _, status := range slices.Sorted(maps.Keys(d.Failures)) {
		failure := jsonContent(g.schema(reflect.TypeFor[wire.Error]()))
		set(out, strconv.Itoa(status), mapping("description", d.Failures[status], "content", failure))
	}
	set(out, "default", oneLine(mapping("$ref", "#/components/responses/Error")))
	return out
}

func jsonContent(schema *yaml.Node) *yaml.Node {
	return mapping("application/json", oneLine(mapping("schema", schema)))
}

// completeOperations fills in the standard parts of each OpenAPI operation: its ID, error response,
// security requirement and common parameters. It does so for both generated and handwritten
// operations.
func completeOperations(paths *yaml.Node, routes []httpapi.Route) {
	for _, r := range append(routes, httpapi.Route{Method: http.MethodGet, Path: httpapi.Prefix + "openapi.yaml", Public: true}) {
		op := get(get(paths, strings.Replace(r.Path, "...}", "}", 1)), strings.ToLower(r.Method))
		set(op, "operationId", operationID(&r))
		set(get(op, "responses"), "4XX", oneLine(mapping("$ref", "#/components/responses/Error")))
		if r.Public {
			set(op, "security", sequence[any]())
		}
		if r.RequestID {
			addParameters(op, "RequestID", "RequestIDInQuery", "IdempotencyKey")
		}
		if r.Fence {
			addParameters(op, "Fence")
		}
	}
}

func addParameters(op *yaml.Node, names ...string) {
	all := cmp.Or(get(op, "parameters"), sequence[any]())
	for _, name := range names {
		all.Content = append(all.Content, oneLine(mapping("$ref", "#/components/parameters/"+name)))
	}
	set(op, "parameters", all)
}

// operationID returns a name such as putLocksByName. It depends only on the method and the path,
// which never change.
func operationID(r *httpapi.Route) string {
	id, path := strings.ToLower(r.Method), strings.Replace(strings.TrimPrefix(r.Path, httpapi.Prefix), "{", "by-", 1)
	for word := range strings.FieldsFuncSeq(path, func(c rune) bool { return !unicode.IsLetter(c) }) {
		id += strings.ToUpper(word[:1]) + word[1:]
	}
	return id
}
