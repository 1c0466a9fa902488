// Package httpapi contains the parts that all routes of Concord's HTTP API share: registration,
// query parameters, JSON, errors and event streams. api/openapi.yaml describes the routes.
//
// To add an endpoint, declare it in package wire, and pass it with its handler to [Bind] in the
// function Routes of a package below this one. Then run 'go generate ./api', and add the expected
// right to the table named "pages" in server/rights_table_test.go.
package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/api/requestbody"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/layout/requestid"
	"github.com/concord-kv/concord/internal/text/spelling"
	"github.com/concord-kv/concord/kv"
)

// Prefix is the start of all paths.
const Prefix = "/v1/"

// consulPaths are paths of Consul's API. Concord's own routes must not use them, so that a port can
// serve both APIs. The method PUT of /v1/txn also belongs to Consul's API.
var consulPaths = []string{"/v1/kv", "/v1/session", "/v1/catalog", "/v1/health", "/v1/agent"}

const (
	// defaultBody is the maximum size in bytes of a request body, unless [Route.Body] is set.
	defaultBody = 64 << 10
	// CallTimeout is the timeout of a request; see [Request.PauseTimeout]. Event streams have none.
	CallTimeout = 10 * time.Second
)

// Handler serves a request. If it returns an error, the caller sends the error as JSON. In this
// case, the handler must not have written a response.
type Handler func(w http.ResponseWriter, r *Request) error

// Route is one method and path of the API.
type Route struct {
	Method string
	// Path is a pattern of [http.ServeMux]. Only its last segment may be a wildcard, whose value
	// appears in [Request.Name]:
	//   - {name} matches one segment.
	//   - {name...} matches the rest of the path. The percent-decoded value can contain any bytes,
	//     even "//" and "..".
	Path string
	// Right is the privilege that a caller needs to use this route. The permissions for individual
	// keys are checked separately, by the store.
	Right kv.Right
	// Public is true if the route needs no credentials. Its caller is always anonymous.
	Public bool
	Serve  Handler

	// Params contains the names of all query parameters that the route accepts. The server rejects
	// a request with an unknown parameter.
	Params []string
	// Lenient is true for the routes of Concord's first release. They ignore unknown query
	// parameters.
	Lenient bool
	// Body is the maximum size of the request body in bytes; default 64 KiB.
	Body int64
	// BodyFollowsSetting is true if the size limit in the field Body is derived from the server
	// setting max-request-bytes.
	BodyFollowsSetting bool
	// Events is true for a route that sends server-sent events with [Request.Stream]. Such a route
	// has no timeout. It also accepts the login token in a cookie, because browsers cannot set
	// headers for an event stream.
	Events bool
	// Conditional is true for a route whose handler evaluates If-Match and If-None-Match. For other
	// routes, the server calls [Request.RejectConditions].
	Conditional bool
	// These fields say which optional headers the route supports. A route that writes data rejects
	// the unsupported ones.
	//   - RequestID: headers such as Idempotency-Key, which make retries safe. The handler must
	//     make its change in its first write transaction, because later ones are not deduplicated.
	//   - Fence: the fencing token of a lock, [wire.FenceHeader].
	RequestID, Fence bool
	// Declaration describes the typed API endpoint ([wire.Endpoint]) that this route implements. It
	// is nil for routes that serve raw values or event streams.
	Declaration *Declaration
}

// TakesRest reports whether r.Path ends with a multi-segment wildcard, such as {key...}.
func (r *Route) TakesRest() bool { return strings.HasSuffix(r.Path, "...}") }

// Store gives an HTTP handler access to the keys during one request. All calls run with the
// identity and the resource limits of the requesting client.
type Store interface {
	kv.Store
	kv.CallbackWatcher
	// Reserve reserves memory for an HTTP handler that keeps the results of several Store calls at
	// once. bytes is the total size of these results. Unless the route is a GET without events,
	// call it within Collect.
	Reserve(bytes int64) error
	// Collect calls read. If Reserve has found too little memory, it waits and calls read again.
	Collect(read func() error) error
	// Release releases the memory that is reserved for the results of previous calls. These
	// results must not be used any more.
	Release()
}

// Member contains the functions of the local cluster member that HTTP handlers call, and the state
// that all requests share.
type Member struct {
	Cluster func() kv.ClusterID
	// Stopping ends when waiting requests must fail.
	Stopping context.Context
	// RequireLeader calls cancel if the cluster has had no leader for some seconds. Calling done
	// stops this monitoring.
	RequireLeader func(cancel context.CancelCauseFunc) (done func())
	// RequireProgress calls cancel if this member has been unable to follow the leader for some
	// seconds. That happens if it lacks memory or cannot write its log. Calling done stops this
	// monitoring.
	RequireProgress func(cancel context.CancelCauseFunc) (done func())
	// KeepLogin prevents the expiry of a request's login token until ctx ends.
	KeepLogin func(ctx context.Context, r *http.Request)
	// Elements may be nil in tests.
	Elements ElementLimits

	// These two tables hold the client IDs and the Idempotency-Key headers of recent requests. Each
	// table has its own size limit, so that a flood of idempotency keys cannot evict the client
	// IDs.
	clients, idempotencyKeys recentClients
}

// Request is a request to a [Route].
type Request struct {
	*http.Request
	// Params contains the query parameters.
	Params Params
	// Name is the part of the URL path that matches the route's wildcard, such as {key...}. It is
	// percent-decoded.
	Name string
	// Store is the store for this request. It may be nil in tests of routes that do not use it.
	Store Store
	// Member gives HTTP handlers access to the local cluster member. All requests of a server share
	// it. It may be nil in tests of routes that do not use it.
	Member *Member

	once      *onceStore // nil without a request ID
	ctx       context.Context
	streams   *Streams
	fixedBody bool // no setting changes the limit of the body

	timeout         *callTimeout // nil if the request has no timeout
	releaseElements func()
}

func (r *Request) end() {
	if r.timeout != nil {
		r.timeout.stop()
	}
	if r.releaseElements != nil {
		r.releaseElements()
	}
}

// NewRequest wraps r in the [Request] that a route's handler receives. ctx carries the identity of
// the client. streams is nil if the route serves no event stream.
func NewRequest(ctx context.Context, r *http.Request, store Store, streams *Streams) *Request {
	return &Request{Request: r, Store: store, ctx: ctx, streams: streams}
}

// Context returns the context of the request, which contains the identity of the caller. The
// context has a deadline, unless the route serves event streams.
func (r *Request) Context() context.Context { return r.ctx }

// ReadBody returns the request body.
func (r *Request) ReadBody() ([]byte, error) {
	if r.ContentLength == 0 {
		return nil, nil
	}
	restart := r.PauseTimeout()
	body, err := requestbody.Read(r.Body, r.ContentLength)
	restart()
	var tooLarge *http.MaxBytesError
	switch {
	case errors.As(err, &tooLarge):
		return nil, r.errTooLarge(tooLarge.Limit)
	case errors.Is(err, kv.ErrNoMemory), errors.Is(err, kv.ErrOverloaded):
		return nil, err
	case err != nil:
		return nil, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "the request body is incomplete: %w; nothing was done", err),
			"send the request again")
	}
	if r.once != nil && requestid.IsFingerprint(r.once.id.Seq) {
		r.once.id.Seq = requestid.Fingerprint(body)
	}
	return body, nil
}

func (r *Request) errTooLarge(limit int64) error {
	err := fmt.Errorf("%w: the limit is %d bytes; nothing was done", kv.ErrRequestTooLarge, limit)
	switch {
	case !r.fixedBody:
		return err
	case r.Method == http.MethodPatch:
		return kv.WithNextStep(err, "send several smaller patches, or the whole value with PUT; no setting changes the limit of a patch")
	}
	return kv.WithNextStep(err, "send a smaller body; no setting changes the limit of this route")
}

// Handle checks the parameters of a request and serves the request. It passes any error to the
// optional callback, and then writes the error response. It returns the HTTP status of the error,
// or 200 without an error.
func (route *Route) Handle(w http.ResponseWriter, r *Request, failed func(error)) (status int) {
	err := route.serve(w, r)
	if err == nil {
		return http.StatusOK
	}
	if failed != nil {
		failed(err)
	}
	return route.WriteError(w, r.Request, err)
}

// WriteError sends err as the response to a request, and returns the HTTP status of the error.
func (route *Route) WriteError(w http.ResponseWriter, r *http.Request, err error) (status int) {
	if r.Header.Get("Expect") != "" { // otherwise net/http waits for the body, while the client waits for "100 Continue"
		w.Header().Set("Connection", "close")
	}
	if err == context.DeadlineExceeded { // not errors.Is: a wrapper has its own message or outcome
		err = kv.ErrTimeout
	}
	if r.Method == http.MethodGet || r.Method == http.MethodHead {
		err = wire.WithOutcome(wire.ForRead(err), wire.OutcomeNone)
	}
	if route.Events {
		WriteStreamError(w, r, err)
	} else {
		WriteError(w, err)
	}
	_, status = wire.ErrorOf(err)
	return status
}

func (route *Route) serve(w http.ResponseWriter, r *Request) (err error) {
	if r.Params, err = parseParams(r.URL.RawQuery, route); err != nil {
		return err
	}
	if err := route.checkHeaders(w, r); err != nil {
		return err
	}
	if err := route.applyWriteHeaders(r); err != nil {
		return err
	}
	defer r.end()
	if !route.Events {
		r.timeout = newCallTimeout(r.ctx)
		r.ctx = r.timeout
	}
	if r.Body != nil && r.Body != http.NoBody {
		limit := route.Body
		r.fixedBody = !route.BodyFollowsSetting
		if limit == 0 {
			limit = defaultBody
		}
		if r.ContentLength > limit { // a client that waits for "100 Continue" then does not send the body
			return r.errTooLarge(limit)
		}
		r.Body = http.MaxBytesReader(w, r.Body, limit)
		if err := route.rejectBody(r); err != nil {
			return err
		}
	}
	if route.Method == http.MethodGet && !route.Events && r.Store != nil {
		return r.Store.Collect(func() error { return route.Serve(w, r) })
	}
	return route.Serve(w, r)
}

// IsConsulPath reports whether a path belongs to Consul's API.
func IsConsulPath(path string) bool {
	for _, reserved := range consulPaths {
		if path == reserved || strings.HasPrefix(path, reserved+"/") {
			return true
		}
	}
	return false
}

// NoRoute returns the handler for paths below [Prefix] that have no route. Its error names the
// valid methods, or the route with the most similar path.
func NoRoute(routes []Route) http.HandlerFunc {
	methods := map[string][]string{}
	for _, r := range routes {
		methods[r.Path] = append(methods[r.Path], r.Method)
	}
	return func(w http.ResponseWriter, r *http.Request) {
		allowed := methods[r.URL.Path]
		if parent := path.Dir(r.URL.Path); allowed == nil { // the last part may be a name
			allowed = methods[parent+"/{name}"]
		}
		if allowed != nil {
			ServeOtherMethod(w, r, allowed)
			return
		}
		shown := shorten(r.URL.Path)
		if IsConsulPath(r.URL.Path) {
			WriteError(w, kv.WithNextStep(kv.Errorf(kv.NotFound, "the path %s belongs to Consul's API, which this port does not serve", shown),
				"use "+Prefix+"keys for keys; GET "+Prefix+"openapi.yaml describes all routes"))
			return
		}
		closest := slices.MinFunc(routes, func(a, b Route) int { return spelling.Distance(a.Path, shown) - spelling.Distance(b.Path, shown) })
		WriteError(w, kv.WithNextStep(kv.Errorf(kv.NotFound, "unknown path %s", shown),
			"the most similar route is "+closest.Method+" "+closest.Path+"; GET "+Prefix+"openapi.yaml describes all routes"))
	}
}

// ServeOtherMethod responds to a request whose path exists but does not support the request's HTTP
// method. The header Allow lists the supported methods. The status is 200 for OPTIONS, and 405
// otherwise.
func ServeOtherMethod(w http.ResponseWriter, r *http.Request, allowed []string) {
	listed := allowed
	if get := slices.Index(allowed, http.MethodGet); get >= 0 {
		listed = slices.Insert(slices.Clone(allowed), get+1, http.MethodHead)
	}
	w.Header().Set("Allow", strings.Join(listed, ", "))
	if r.Method == http.MethodOptions {
		return
	}
	err := kv.Errorf(kv.Unsupported, "%s is not for %s", r.Method, r.URL.Path)
	body, _ := wire.ErrorOf(kv.WithNextStep(err, "use "+strings.Join(allowed, " or ")))
	WriteJSON(w, http.StatusMethodNotAllowed, body)
}

// AddMemory adds bytes to the client's memory usage until remove is called. Use it for long-running
// requests. It fails if all clients together would exceed their memory budget.
func (r *Request) AddMemory(bytes int64) (remove func(), err error) {
	if r.streams == nil || r.streams.AddMemory == nil {
		return func() {}, nil
	}
	return r.streams.AddMemory(r.ctx, bytes)
}
