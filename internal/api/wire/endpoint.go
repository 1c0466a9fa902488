package wire

import (
	"maps"
	"net/url"
	"reflect"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// Endpoint declares one method and path of the HTTP API. Request and Response are the types of its
// JSON bodies. The server binds a handler to an Endpoint, the Go client calls it, and 'go generate
// ./api' describes it in api/openapi.yaml.
//
// These struct tags describe a field of a JSON type. The tags of a field with the name _ describe
// its struct.
//
//	json    the name; a field without omitempty is required
//	doc     the description
//	schema  further keywords of JSON Schema in YAML, as in "minimum: 1, maximum: 9"
type Endpoint[Request, Response any] Spec

// None is the request type for HTTP endpoints that take no request body.
type None struct{}

// Spec describes an [Endpoint] of the HTTP API, except for the Go types of its request and
// response.
type Spec struct {
	Method string
	// Path can end with one wildcard. {name} is a single segment, and {name...} is the rest of the
	// path.
	Path string
	// Right is the right that the caller needs. In addition, the store checks the permissions for
	// keys.
	Right kv.Right
	// Public is true if the endpoint needs no credentials. Its caller is always anonymous.
	Public bool
	// Params contains all query parameters. The server rejects a request with other parameters.
	Params []Param
	// MaxBody is the maximum size of the request body in bytes; 0 means 64 KiB.
	MaxBody int64
	// Lenient is true for the endpoints of Concord's first release. They ignore unknown query
	// parameters.
	Lenient bool
	// Events is true if the response can be an event stream.
	Events bool
	// RequestID and Fence are true if the endpoint supports [RequestIDHeader] and [FenceHeader].
	RequestID, Fence bool

	// Summary describes the HTTP endpoint in one line. Description adds details, and can have
	// several paragraphs.
	Summary, Description string
	// Wildcard describes the wildcard in Path.
	Wildcard string
	// Example is an example of a valid request body. If the server cannot decode a body, its error
	// shows this example.
	Example string
	// Result is the description of a successful response in the generated API documentation. The
	// default is the text "Done."
	Result string
	// Alternative describes a second JSON type that the endpoint can return. It is a value of the
	// matching Go type, or nil if there is only one type.
	Alternative any
	// EventData describes the data of events that differs from the response, like Alternative.
	EventData any
	// Text is true if the response can be plain text.
	Text bool
	// Headers contains the headers of a successful response.
	Headers []Param
	// Failures maps an HTTP error status to its description, for each status that has a special
	// meaning at this endpoint.
	Failures map[int]string
}

// Param is a query parameter or a header.
type Param struct {
	Name string
	// Schema describes the parameter's type with JSON Schema keywords, written in YAML. If it is
	// empty, the type is string.
	Schema      string
	Description string
	Example     string
	Required    bool
}

// Schemas of parameters.
const (
	// Flag is a parameter that needs no value, as in ?all.
	Flag = `type: string, enum: ["", "true", "false"]`
	// Repeated is the schema of a string parameter that can occur several times in one request.
	Repeated = "type: array, items: {type: string}"
)

// Consistency returns the query parameter that selects the consistency level of a read: strong,
// leader or eventual.
func Consistency() Param {
	return Param{
		Name: "consistency", Schema: "type: string, enum: [strong, leader, eventual]",
		Description: "strong (default) is linearizable; eventual can be outdated, but needs no quorum.",
	}
}

// Heartbeat returns the query parameter "heartbeat", which sets the longest time that an event
// stream may stay silent. All event streams accept it.
func Heartbeat() Param {
	return Param{Name: "heartbeat", Example: "1s", Description: "For a stream: the longest time without data, from 100ms to 15s (default)."}
}

// streamParams are the query parameters of the endpoints that can respond with an event stream
// instead of a single result.
var streamParams = []Param{{Name: "watch", Schema: Flag, Description: "Respond with an event stream."}, Heartbeat()}

// Target returns the path and the query of a request. name is the value of the wildcard, if the
// path has one.
func (e *Endpoint[Request, Response]) Target(name string, query url.Values) string {
	target, _, wildcard := strings.Cut(e.Path, "{")
	if wildcard {
		target += url.PathEscape(name)
	}
	if len(query) > 0 {
		target += "?" + query.Encode()
	}
	return target
}

// ExtraTags returns additional struct tags for the OpenAPI generator, by PACKAGE.TYPE.FIELD. They
// override a field's own tags. They are for types that cannot carry such tags: slices, and types of
// public packages.
func ExtraTags() map[string]reflect.StructTag {
	all := maps.Clone(serviceTags)
	maps.Copy(all, lockTags)
	return all
}
