package main

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// roles contains the role that has each right, in addition to root.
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
	// An empty body is equal to {}, which is invalid if the type requires a field.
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
	schema := g.schema(d.Response)
	if d.Alternative != nil {
		schema = mapping("oneOf", sequence(schema, g.schema(reflect.TypeOf(d.Alternative))))
	}
	content := jsonContent(schema)
	if d.Text {
		set(content, "text/plain", g.keywords("schema: {type: string}"))
	}
	if d.Events {
		set(content, "text/event-stream", g.keywords("schema: {type: string}"))
	}
	success := mapping("description", cmp.Or(d.Result, "Done."))
	for _, h := range d.Headers {
		header := mapping("description", h.Description, "schema", g.keywords(cmp.Or(h.Schema, "type: string")))
		merge(success, mapping("headers", mapping(h.Name, oneLine(header))))
	}
	set(success, "content", content)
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
