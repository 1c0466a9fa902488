package costly

import (
	"maps"
	"net/http"
	"path"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	reflection "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
)

// target is an HTTP route, or a gRPC method if method is empty.
type target struct {
	method, path string
	list         string // the name of a list in the JSON body, if it has one
}

func (to target) isGRPC() bool   { return to.method == "" }
func (to target) String() string { return strings.TrimSpace(to.method + " " + to.path) }

// targets returns the pages, and all that the member describes by OpenAPI and gRPC reflection.
func (m *member) targets() []target {
	all := slices.Concat(m.apiRoutes(), m.grpcMethods())
	for _, page := range []string{"/", "/health", "/livez", "/readyz", "/metrics", "/version", "/ui/", "/debug/vars"} {
		all = append(all, target{method: http.MethodGet, path: page})
	}
	slices.SortStableFunc(all, func(a, b target) int { return strings.Compare(a.String(), b.String()) })
	return slices.CompactFunc(all, func(a, b target) bool { return a.String() == b.String() })
}

// at returns the object at a path in a decoded YAML document, or nil.
func at(document map[string]any, names ...string) map[string]any {
	for _, name := range names {
		document, _ = document[name].(map[string]any)
	}
	return document
}

func (m *member) apiRoutes() (all []target) {
	text, err := m.request(m.t.Context(), http.MethodGet, "/v1/openapi.yaml", nil)
	m.must(err)
	var api map[string]any
	m.must(yaml.Unmarshal([]byte(text), &api))
	single := regexp.MustCompile(`^(/v1/(auth|leases)/.*)\{.*`) // these names have no slash
	for pattern := range at(api, "paths") {
		route := regexp.MustCompile(`\{.*`).ReplaceAllString(single.ReplaceAllString(pattern, "${1}1"), "own/a")
		for method := range at(api, "paths", pattern) {
			operation := at(api, "paths", pattern, method)
			if operation == nil {
				continue
			}
			schema, _ := at(operation, "requestBody", "content", "application/json", "schema")["$ref"].(string)
			fields := at(api, "components", "schemas", path.Base(schema), "properties")
			all = append(all, target{strings.ToUpper(method), route, listIn(fields)})
		}
	}
	return all
}

// listIn returns the name of a field that is a list, or "".
func listIn(fields map[string]any) string {
	for _, name := range append([]string{"if"}, slices.Sorted(maps.Keys(fields))...) {
		if at(fields, name)["type"] == "array" {
			return name
		}
	}
	return ""
}

// grpcMethods returns the gRPC methods and their routes in the gateway.
func (m *member) grpcMethods() (all []target) {
	conn, err := grpc.NewClient(m.addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	m.must(err)
	defer conn.Close()
	stream, err := reflection.NewServerReflectionClient(conn).ServerReflectionInfo(m.t.Context())
	m.must(err)
	ask := func(r *reflection.ServerReflectionRequest) *reflection.ServerReflectionResponse {
		m.must(stream.Send(r))
		response, err := stream.Recv()
		m.must(err)
		return response
	}
	services := ask(&reflection.ServerReflectionRequest{MessageRequest: new(reflection.ServerReflectionRequest_ListServices)})
	for _, service := range services.GetListServicesResponse().Service {
		symbol := &reflection.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: service.Name}
		files := ask(&reflection.ServerReflectionRequest{MessageRequest: symbol}).GetFileDescriptorResponse()
		file := new(descriptorpb.FileDescriptorProto)
		m.must(proto.Unmarshal(files.FileDescriptorProto[0], file))
		all = append(all, methodsIn(file)...)
	}
	return all
}

func methodsIn(file *descriptorpb.FileDescriptorProto) (all []target) {
	for _, service := range file.Service {
		for _, method := range service.Method {
			all = append(all, target{path: "/" + file.GetPackage() + "." + service.GetName() + "/" + method.GetName()})
			route := proto.GetExtension(method.Options, annotations.E_Http).(*annotations.HttpRule).GetPost()
			if strings.HasPrefix(file.GetPackage(), "v3") { // Lock and Election
				route = strings.ToLower("/v3/" + service.GetName() + "/" + method.GetName())
			}
			if route != "" {
				all = append(all, target{http.MethodPost, route, "compare"})
			}
		}
	}
	return all
}
