package wire

import (
	"net/http"
	"reflect"
	"slices"

	"github.com/concord-kv/concord/service"
)

const (
	instancePath = "/v1/services/{instance...}"
	instanceName = "The rest of the path: SERVICE or SERVICE/ID. The caller needs a permission for the prefix _concord/services/SERVICE/."

	// maintenancePath is a separate path instead of a suffix after instancePath, because an
	// instance ID can contain slashes, which would make a suffix ambiguous.
	maintenancePath = "/v1/service-maintenance/{instance...}"
	maintenanceName = "The rest of the path: SERVICE/ID. The caller must be permitted to read and write the prefix _concord/services/SERVICE/."
)

var serviceQuery = []Param{
	{Name: "tag", Schema: Repeated, Description: "Only instances with this tag. The parameter can be repeated."},
	{Name: "all", Schema: Flag, Description: "Also instances that are disabled, crashed or not healthy; the default for format=prometheus."},
	{
		Name: "format", Schema: "type: string, enum: [json, prometheus, hosts, text]",
		Description: "hosts has the format of /etc/hosts. text has one line per instance, with HOST:PORT and the weight.",
	},
	Consistency(),
}

var differenceParams = []Param{
	{Name: "differences", Schema: Flag, Description: "For a stream: send only the instances that have changed. It excludes all and format."},
	{
		Name:        "digest",
		Description: "With differences: the digest in the last event. If the instances are still the same, the first event omits them.",
	},
}

var serviceHeaders = []Param{{
	Name: "Concord-Mass-Failure", Schema: `type: string, enum: ["true"]`,
	Description: "The response contains the last healthy instances after a mass failure.",
}}

// The endpoints for services.
var (
	ListServices = Endpoint[None, Services]{
		Method: http.MethodGet, Path: "/v1/services", Events: true, Text: true,
		Summary:     "List all services with their healthy instances.",
		Description: "The caller needs the permission to read the prefix _concord/services/.",
		Params:      slices.Concat(serviceQuery, streamParams),
		Result:      "The schema Services, or with format=prometheus the schema Targets.",
		Alternative: Targets{},
		Headers:     serviceHeaders,
	}
	GetService = Endpoint[None, service.Service]{
		Method: http.MethodGet, Path: instancePath, Wildcard: instanceName, Events: true, Text: true,
		Summary: "Get the healthy instances of the service SERVICE, once or as server-sent events.",
		Description: `An unknown service has no instances. With SERVICE/ID, the list contains at most this instance.

With the parameter watch, or with the header
"Accept: text/event-stream", the response is an event stream. The stream has one event
at its start and one event after each change. Each event contains the whole response.
With differences, it contains only the changed instances, in the schema ServiceDifferences.
After an error, the last event has the type "failed" and contains the error.

With authentication, this route also accepts the login token in the cookie "token".`,
		Params:      slices.Concat(serviceQuery, streamParams, differenceParams),
		EventData:   ServiceDifferences{},
		Result:      "The schema Service, or with format=prometheus the schema Targets.",
		Alternative: Targets{},
		Headers:     serviceHeaders,
	}
	RegisterInstance = Endpoint[service.Instance, Registered]{
		Method: http.MethodPut, Path: instancePath, Wildcard: instanceName, MaxBody: 4 * service.MaxValue,
		Summary: "Register an instance, or renew its lease.",
		Description: `The default ID is ADDRESS:PORT. If the instance has not changed, the request only renews
the lease. A health check also needs the permission to write the prefix
_concord/service-checks/SERVICE/.`,
		Params: []Param{{
			Name: "ttl",
			Description: "Remove the instance after this time, unless the request is repeated. " +
				"The default is 10s, or no TTL for an instance with a check.",
		}, {Name: "lease", Description: "Use and renew this lease from POST /v1/leases. It excludes ttl."}},
		Result: "The instance with all defaults.",
	}
	DeregisterInstance = Endpoint[None, Deregistered]{
		Method: http.MethodDelete, Path: instancePath, Wildcard: instanceName, RequestID: true,
		Summary: "Deregister the instance SERVICE/ID.",
		Params: []Param{{
			Name: "lease", Description: "Do nothing if the instance is missing or has another lease. The field deregistered is then false.",
		}},
	}
	DisableInstance = Endpoint[None, Maintenance]{
		Method: http.MethodPut, Path: maintenancePath, Wildcard: maintenanceName,
		Summary:     "Take an instance out of DNS and of the lists of healthy instances.",
		Description: "The instance remains disabled after a restart. All members must support this operation.",
		Params:      []Param{{Name: "reason", Description: "A text for operators: one line of at most 500 bytes."}},
	}
	EnableInstance = Endpoint[None, Maintenance]{
		Method: http.MethodDelete, Path: maintenancePath, Wildcard: maintenanceName,
		Summary: "Put a disabled instance back into service.",
	}
)

// Services is a list of services.
type Services struct {
	_        struct{}          `schema:"additionalProperties: false"`
	Services []service.Service `json:"services"`
}

// ServiceDifferences is the data of an event in a stream with the parameter "differences".
type ServiceDifferences struct {
	_           struct{}           `doc:"The changes of the healthy instances since the previous event." schema:"additionalProperties: false"`
	Reset       bool               `json:"reset,omitempty" doc:"If true, the event lists all instances: discard those of earlier events."`
	Instances   []service.Instance `json:"instances" doc:"New and changed instances, sorted by ID."`
	Removed     []string           `json:"removed,omitempty" doc:"The IDs of instances that are gone or not healthy. An ID can be unknown."`
	MassFailure bool               `json:"mass_failure" doc:"The last healthy instances remain listed after a mass failure."`
	Digest      string             `json:"digest" doc:"Identifies all instances after this event, on every member."`
}

// Registered is the response to the registration of a service instance.
type Registered struct {
	_ struct{} `schema:"additionalProperties: false"`
	service.Instance
	TTLMillis int64  `json:"ttl_ms,omitempty" doc:"Missing for an instance without a lease."`
	Lease     string `json:"lease,omitempty" doc:"This field and disabled are missing if the caller may not read the instance."`
}

// Deregistered identifies an instance that a request has removed.
type Deregistered struct {
	Deregistered bool   `json:"deregistered"`
	ID           string `json:"id"`
	Service      string `json:"service"`
}

// Maintenance is the response to a request that disables or enables a service instance.
type Maintenance struct {
	Service  string `json:"service"`
	ID       string `json:"id"`
	Disabled bool   `json:"disabled"`
	Reason   string `json:"reason,omitempty"`
}

// Targets is a response for the HTTP service discovery of Prometheus.
type Targets []TargetGroup

// TargetGroup describes one service instance in the format of Prometheus's service discovery.
type TargetGroup struct {
	Targets []string          `json:"targets"`
	Labels  map[string]string `json:"labels"`
}

var serviceTags = map[string]reflect.StructTag{
	"wire.Targets._": `doc:"The format of the HTTP service discovery of Prometheus."`,

	"service.Service._":           `schema:"additionalProperties: false"`,
	"service.Service.MassFailure": `doc:"The list contains the last healthy instances after a mass failure."`,
	"service.Service.Invalid":     `doc:"Keys of the service that do not contain a valid instance."`,
	"service.Service.Stopped":     `doc:"Disabled instances that are not registered at present; only with the parameter all."`,
	"service.Service.Crashed":     `doc:"Instances that have ended within the last hour without a deregistration; only with the parameter all."`,

	"service.Instance._":        `schema:"additionalProperties: false"`,
	"service.Instance.Address":  `doc:"An IP address or a host name."`,
	"service.Instance.Port":     `schema:"minimum: 1, maximum: 65535"`,
	"service.Instance.Weight":   `doc:"The default is 1." schema:"minimum: 1, maximum: 65535"`,
	"service.Instance.State":    `doc:"Only in the response to a read." schema:"enum: [up, down, unknown]"`,
	"service.Instance.Reason":   `doc:"The reason for a state other than up."`,
	"service.Instance.Since":    `doc:"The time at which the instance crashed, or at which its check marked it as down."`,
	"service.Instance.Output":   `doc:"The last output of a crashed program."`,
	"service.Instance.Retained": `doc:"The instance has failed, but remains in the list because of a mass failure."`,
	"service.Instance.Disabled": `doc:"The instance is disabled for maintenance. Its state is down. A registration cannot set this field."`,

	// The following struct tags describe service.Check as its MarshalJSON method encodes it, with
	// durations as strings.
	"service.Check._":           `schema:"additionalProperties: false"`,
	"service.Check.URL":         `json:"url" doc:"tcp://HOST:PORT, http(s)://HOST:PORT/PATH or grpc(s)://HOST:PORT/SERVICE. The short forms tcp, grpc and /PATH use the address of the instance."`,
	"service.Check.Interval":    `json:"interval,omitempty" schema:"type: string, default: 5s"`,
	"service.Check.Timeout":     `json:"timeout,omitempty" schema:"type: string, default: 2s"`,
	"service.Check.UpAfter":     `json:"up_after,omitempty" doc:"Consecutive successful tests after which the instance is up." schema:"default: 2"`,
	"service.Check.DownAfter":   `json:"down_after,omitempty" doc:"Consecutive failed tests after which the instance is down." schema:"default: 3"`,
	"service.Check.RemoveAfter": `json:"remove_after,omitempty" doc:"Deregister the instance after it has been down for this time." schema:"type: string"`,
	"service.Check.SkipVerify":  `json:"skip_verify,omitempty" doc:"Accept any TLS certificate of the target."`,
	"service.Check.Method":      `json:"method,omitempty" doc:"GET or HEAD." schema:"default: GET"`,
	"service.Check.Headers":     `json:"headers,omitempty" doc:"Readers of the service cannot read the headers." schema:"type: object, additionalProperties: {type: string}"`,
	"service.Check.CACert":      `json:"ca_cert,omitempty" doc:"The certificates of the trusted authorities, in the PEM format."`,
	"service.Check.ServerName":  `json:"server_name,omitempty" doc:"The name for TLS; by default the host of the URL."`,
}
