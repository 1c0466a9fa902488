package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// object is a mapping in an OpenAPI document.
type object = map[string]any

// api contains the routes and the JSON types that an OpenAPI document declares, with all $ref
// references resolved.
type api struct {
	document object
	routes   []string            // METHOD PATH
	types    map[string][]string // the sorted JSON types at each METHOD PATH PLACE
}

// readAPI reads the OpenAPI document of the source tree in dir.
func readAPI(dir string) (*api, error) {
	text, err := os.ReadFile(filepath.Join(dir, "api", "openapi.yaml"))
	if err != nil {
		return nil, err
	}
	return parseAPI(text)
}

func parseAPI(text []byte) (*api, error) {
	a := &api{types: map[string][]string{}}
	if err := yaml.Unmarshal(text, &a.document); err != nil {
		return nil, fmt.Errorf("read the OpenAPI document: %w", err)
	}
	for path, item := range a.resolve(a.document["paths"]) {
		item := a.resolve(item)
		for _, method := range []string{"get", "head", "put", "post", "patch", "delete"} {
			if operation := a.resolve(item[method]); operation != nil {
				a.addOperation(strings.ToUpper(method)+" "+path, operation, elements(item["parameters"]))
			}
		}
	}
	return a, nil
}

// list returns one line of text for each route of the HTTP API, and for each of its parameters and
// fields.
func (a *api) list() (lines []string) {
	for _, route := range a.routes {
		lines = append(lines, "route "+route)
	}
	for place, types := range a.types {
		lines = append(lines, "http "+place+" "+strings.Join(types, "|"))
	}
	return lines
}

// resolve returns the YAML mapping v or, if v contains a $ref, the mapping that the reference
// points to. It returns nil if v is not a mapping.
func (a *api) resolve(v any) object {
	o, _ := v.(object)
	ref, ok := o["$ref"].(string)
	if !ok {
		return o
	}
	target := a.document
	for _, name := range strings.Split(ref, "/")[1:] {
		target, _ = target[name].(object)
	}
	return a.resolve(target)
}

// elements returns the elements of the YAML sequence v. It treats any other value, except nil, as a
// sequence with one element.
func elements(v any) []any {
	if list, ok := v.([]any); ok || v == nil {
		return list
	}
	return []any{v}
}

func (a *api) addOperation(route string, operation object, shared []any) {
	a.routes = append(a.routes, route)
	for _, p := range slices.Concat(shared, elements(operation["parameters"])) {
		p := a.resolve(p)
		a.addSchema(fmt.Sprint(route, " request ", p["in"], " ", p["name"]), p["schema"], nil)
	}
	a.addContent(route+" request", a.resolve(operation["requestBody"]))
	for status, response := range a.resolve(operation["responses"]) {
		place, response := route+" response "+status, a.resolve(response)
		a.addContent(place, response)
		for name, header := range a.resolve(response["headers"]) {
			a.addSchema(place+" header "+name, a.resolve(header)["schema"], nil)
		}
	}
}

func (a *api) addContent(place string, body object) {
	for _, field := range []string{"content", "x-variants"} {
		for mediaType, content := range a.resolve(body[field]) {
			a.addSchema(place+" "+mediaType+" $", a.resolve(content)["schema"], nil)
		}
	}
}

// addSchema records the JSON types that an OpenAPI schema allows for a value and for its fields.
func (a *api) addSchema(place string, v any, parents []string) {
	schema, _ := v.(object)
	if schema == nil {
		return
	}
	// A schema can refer to itself. To avoid endless recursion, skip a $ref that was already
	// followed on the way to this schema.
	if ref, ok := schema["$ref"].(string); ok && !slices.Contains(parents, ref) {
		a.addSchema(place, a.resolve(schema), append(slices.Clone(parents), ref))
	}
	for _, typ := range elements(schema["type"]) {
		types := append(a.types[place], fmt.Sprint(typ))
		slices.Sort(types)
		a.types[place] = slices.Compact(types)
	}
	for _, part := range slices.Concat(elements(schema["allOf"]), elements(schema["anyOf"]), elements(schema["oneOf"])) {
		a.addSchema(place, part, parents)
	}
	a.addSchema(place+"[]", schema["items"], parents)
	a.addSchema(place+".*", schema["additionalProperties"], parents)
	properties, _ := schema["properties"].(object)
	for name, property := range properties {
		a.addSchema(place+"."+name, property, parents)
	}
}
