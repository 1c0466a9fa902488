package server

import (
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/api"
	"github.com/concord-kv/concord/internal/api/httpapi"
)

// description is the part of api/openapi.yaml that lists routes and their parameters.
type description struct {
	Paths      map[string]map[string]yaml.Node
	Components struct{ Parameters map[string]parameter }
}

type parameter struct {
	Ref      string `yaml:"$ref"`
	Name, In string
}

// routes returns the names of the query parameters of each route.
func (d *description) routes(t *testing.T) map[string][]string {
	t.Helper()
	out := map[string][]string{}
	for path, methods := range d.Paths {
		for method, node := range methods {
			if method == "parameters" || method == "description" {
				continue
			}
			var operation struct{ Parameters []parameter }
			if err := node.Decode(&operation); err != nil {
				t.Fatalf("%s %s: %v", method, path, err)
			}
			query := []string{}
			for _, p := range operation.Parameters {
				if p.Ref != "" {
					p = d.Components.Parameters[p.Ref[strings.LastIndexByte(p.Ref, '/')+1:]]
				}
				if p.In == "query" {
					query = append(query, p.Name)
				}
			}
			slices.Sort(query)
			out[strings.ToUpper(method)+" "+path] = query
		}
	}
	return out
}

// TestOpenAPI compares the served routes and their parameters with api/openapi.yaml.
func TestOpenAPI(t *testing.T) {
	t.Parallel()
	var d description
	if err := yaml.Unmarshal(api.OpenAPI, &d); err != nil {
		t.Fatal(err)
	}
	described := d.routes(t)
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
	served := m.router.APIRoutes()
	served = append(served, httpapi.Route{Method: "GET", Path: "/v1/openapi.yaml"})
	for _, r := range served {
		name := r.Method + " " + strings.ReplaceAll(r.Path, "...}", "}")
		query, ok := described[name]
		delete(described, name)
		if !ok {
			t.Errorf("%s is not described", name)
		}
		if params := slices.Sorted(slices.Values(r.Params)); !slices.Equal(params, query) {
			t.Errorf("%s has the parameters %q, but the description has %q", name, params, query)
		}
	}
	if len(described) > 0 {
		t.Errorf("described, but not served: %v", described)
	}
}
