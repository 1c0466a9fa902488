// Package servicesapi implements the routes of Concord's HTTP API for services: /v1/services. The
// routes use the same keys as package service.
package servicesapi

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// Config contains the member that the routes use.
type Config struct {
	// Store is the key-value store in which the HTTP handlers watch services, on behalf of all
	// clients.
	Store kv.Store
	// Members returns the member list.
	Members func(context.Context) ([]kv.Member, error)
	// EventMemory returns a function that reserves memory for the watch events of one request. See
	// [kv.WatchRequest.Reserve].
	EventMemory func(request context.Context) func(ctx context.Context, bytes int64) (release func(), err error)
}

type api struct {
	Config
	states  httpapi.Feeds[snapshot]
	healthy httpapi.Feeds[healthyList]
}

// Routes returns the routes for services.
func Routes(cfg Config) []httpapi.Route {
	a := &api{Config: cfg}
	return []httpapi.Route{
		httpapi.BindWriter(&wire.ListServices, list),
		httpapi.BindWriter(&wire.GetService, a.get),
		httpapi.BindRequest(&wire.RegisterInstance, a.put),
		httpapi.BindRequest(&wire.DeregisterInstance, deregister),
		httpapi.BindRequest(&wire.DisableInstance, a.disable),
		httpapi.BindRequest(&wire.EnableInstance, enable),
	}
}

const plainText = "text/plain; charset=utf-8"

var contentTypes = map[string]string{
	wire.FormatJSON: "application/json", wire.FormatPrometheus: "application/json", wire.FormatHosts: plainText, wire.FormatText: plainText,
}

// query contains the parameters of a read.
type query struct {
	id     string // empty for all instances
	tags   []string
	all    bool
	format string
	level  kv.ReadLevel

	differences bool
	copied      *httpapi.Digest // of the instances that the client has; can be nil
}

// maxTags is the maximum number of tags in a query.
const maxTags = 16

func parseQuery(p *httpapi.Params) (q query, err error) {
	q = query{tags: p.All("tag"), all: p.Flag("all"), format: p.Text("format")}
	if p.Has("consistency") {
		if q.level, err = kv.ParseReadLevel(p.Text("consistency")); err != nil {
			return q, err
		}
	}
	if !p.Has("format") {
		q.format = wire.FormatJSON
	}
	if q.format == wire.FormatPrometheus && !p.Has("all") {
		q.all = true // Prometheus can alert on a failed instance only while the instance is a target
	}
	switch {
	case contentTypes[q.format] == "":
		return q, httpapi.Invalid(`unknown value of the parameter "format"`, "use json, prometheus, hosts or text")
	case slices.Contains(q.tags, ""):
		return q, httpapi.Invalid("the parameter tag is empty", "set a value, or omit the parameter")
	case len(q.tags) > maxTags:
		return q, httpapi.Invalid("the request has more than 16 tags", "use fewer tags")
	}
	return q, p.Err()
}

// parseDifferences reads the parameters of a stream of differences.
func (q *query) parseDifferences(p *httpapi.Params, stream bool) error {
	q.differences = p.Flag("differences")
	q.copied = p.Digest("digest")
	switch {
	case p.Err() != nil:
		return p.Err()
	case q.copied != nil && !q.differences:
		return httpapi.Invalid(`the parameter "digest" needs "differences"`, "add differences, or remove digest")
	case q.differences && !stream:
		return httpapi.Invalid(`the parameter "differences" needs "watch"`, "add watch, or remove differences")
	case q.differences && q.all, q.differences && q.format != wire.FormatJSON:
		return httpapi.Invalid(`the parameter "differences" reports only healthy instances, as JSON`, "remove all and format")
	}
	return nil
}

func (q *query) selected(s service.Service) service.Service {
	s = wire.SelectInstances(s, q.all, q.tags)
	if q.id != "" {
		isOther := func(in service.Instance) bool { return in.ID != q.id }
		s.Instances = slices.DeleteFunc(slices.Clone(s.Instances), isOther)
		s.Crashed = slices.DeleteFunc(slices.Clone(s.Crashed), isOther)
		s.Stopped = slices.DeleteFunc(slices.Clone(s.Stopped), func(in service.StoppedInstance) bool { return in.ID != q.id })
	}
	return s
}

func instanceText(k *kv.KeyValue) int { return len(k.Key) + min(len(k.Value), service.MaxValue) }

func list(w http.ResponseWriter, r *httpapi.Request, _ *wire.None) error {
	q, err := parseQuery(&r.Params)
	if err != nil {
		return err
	}
	if stream, err := r.WantsStream(); err != nil {
		return err
	} else if stream {
		return watchAll(w, r, q)
	}
	return r.Collect(r.Context(), func(ctx context.Context) error {
		all, err := q.list(ctx, r.Store)
		if err == nil {
			respond(w, q.format, wire.EncodeServices(q.format, all, false), all...)
		}
		return err
	})
}

func (q *query) list(ctx context.Context, s httpapi.Store) ([]service.Service, error) {
	all, err := service.List(ctx, httpapi.Collecting(s, instanceText), q.level)
	for i := range all {
		all[i] = q.selected(all[i])
	}
	return all, err
}

func (a *api) get(w http.ResponseWriter, r *httpapi.Request, _ *wire.None) error {
	q, err := parseQuery(&r.Params)
	if err != nil {
		return err
	}
	name, id, _ := strings.Cut(r.Name, "/")
	if name, err = service.ParseName(name); err != nil {
		return err
	}
	q.id = id
	stream, err := r.WantsStream()
	if err != nil {
		return err
	}
	if err := q.parseDifferences(&r.Params, stream); err != nil {
		return err
	}
	if stream {
		return a.watch(w, r, name, q)
	}
	return r.Collect(r.Context(), func(ctx context.Context) error {
		s, err := service.Lookup(ctx, httpapi.Collecting(r.Store, instanceText), name, q.level)
		if err != nil {
			return err
		}
		s = q.selected(s)
		respond(w, q.format, wire.EncodeServices(q.format, []service.Service{s}, true), s)
		return nil
	})
}

func respond(w http.ResponseWriter, format string, body []byte, services ...service.Service) {
	h := w.Header()
	h.Set("Content-Type", contentTypes[format])
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-store")
	for _, s := range services {
		if s.MassFailure {
			h.Set("Concord-Mass-Failure", "true")
		}
	}
	_, _ = w.Write(body) // the client may have closed the connection
}

// storeWithMembers is a store that also provides the member list. [service.Put] uses the list to
// reject health checks that target a member's port.
type storeWithMembers struct {
	kv.Store
	members func(context.Context) ([]kv.Member, error)
}

func (s storeWithMembers) Members(ctx context.Context) ([]kv.Member, error) { return s.members(ctx) }

// put registers an instance, or renews its lease.
func (a *api) put(r *httpapi.Request, body *service.Instance) (out wire.Registered, err error) {
	ttl, lease := r.Params.Duration("ttl"), r.Params.Lease("lease")
	r.Params.Exclude("lease", "ttl")
	if err := r.Params.Err(); err != nil {
		return out, err
	}
	in := *body
	name, id, _ := strings.Cut(r.Name, "/")
	if in.Service != "" && !strings.EqualFold(in.Service, name) || in.ID != "" && id != "" && in.ID != id {
		return out, httpapi.Invalid("the body contains another instance than the path", `remove the fields "service" and "id" from the body`)
	}
	in.Service = name
	if id != "" {
		in.ID = id
	}
	if ttl == 0 && in.Check == nil {
		ttl = service.DefaultTTL
	}
	ctx, s := r.Context(), storeWithMembers{Store: r.Store, members: a.Members}
	if err := checkState(ctx, s, &in); err != nil {
		return out, err
	}
	if lease == 0 {
		in, err = service.Put(ctx, s, in, ttl)
	} else if ttl, err = renew(ctx, s, lease); err == nil {
		in, err = service.PutWithLease(ctx, s, in, lease)
	}
	if err != nil {
		return out, httpapi.AfterSteps(err) // a registration consists of several writes
	}
	out = wire.Registered{Instance: in, TTLMillis: ttl.Milliseconds()}
	addStoredState(ctx, s, &out)
	return out, nil
}

// checkState rejects a registration that tries to mark a service instance as down or disabled.
func checkState(ctx context.Context, s kv.KV, in *service.Instance) error {
	// A client must be able to read an instance and send it back unchanged. So accept:
	//   - "disabled", if the instance is already disabled
	//   - "down", if the instance has a health check
	if in.Disabled {
		ref := servicekey.Ref{Service: strings.ToLower(in.Service), ID: in.ID}
		if _, err := kv.Get(ctx, s, ref.MaintenanceKey(), kv.Strong); !errors.Is(err, kv.ErrKeyNotFound) {
			return err
		}
	} else if in.State != service.Down || in.Check != nil {
		return nil
	}
	return httpapi.Invalid("a registration cannot set the state of an instance",
		`remove the fields "disabled" and "state"; to disable an instance, use PUT /v1/service-maintenance/NAME/ID`)
}

func renew(ctx context.Context, s kv.Leaser, lease kv.LeaseID) (ttl time.Duration, _ error) {
	l, err := s.KeepAlive(ctx, lease)
	if err == nil && l.TTL < service.MinTTL {
		err = httpapi.Invalid("the TTL of the lease is shorter than "+service.MinTTL.String(), "grant a lease with a longer TTL")
	}
	return l.TTL, err
}

// addStoredState looks up out.Lease and out.Disabled for a service instance that was just
// registered. It skips values that the caller may not read.
func addStoredState(ctx context.Context, s kv.KV, out *wire.Registered) {
	ref := servicekey.Ref{Service: out.Service, ID: out.ID}
	// A local read is enough, because this member has just applied the registration.
	if k, err := kv.Get(ctx, s, ref.InstanceKey(), kv.Eventual); err == nil && k.Lease != 0 {
		out.Lease = k.Lease.String()
	}
	_, err := kv.Get(ctx, s, ref.MaintenanceKey(), kv.Eventual)
	out.Disabled = err == nil
}

// instanceOf returns the name of the service and the ID in the path of a request.
func instanceOf(r *httpapi.Request) (name, id string, err error) {
	name, id, _ = strings.Cut(r.Name, "/")
	if id == "" {
		err = httpapi.Invalid("the path contains no instance ID", "end the path with SERVICE/ID; GET /v1/services/SERVICE?all lists the IDs")
	}
	return strings.ToLower(name), id, err
}

func (a *api) disable(r *httpapi.Request, _ *wire.None) (out wire.Maintenance, err error) {
	if out.Service, out.ID, err = instanceOf(r); err != nil {
		return out, err
	}
	out.Disabled, out.Reason = true, r.Params.TextOrEmpty("reason")
	if err := r.Params.Err(); err != nil {
		return out, err
	}
	s := storeWithMembers{Store: r.Store, members: a.Members}
	return out, service.Disable(r.Context(), s, out.Service, out.ID, out.Reason)
}

func enable(r *httpapi.Request, _ *wire.None) (out wire.Maintenance, err error) {
	if out.Service, out.ID, err = instanceOf(r); err != nil {
		return out, err
	}
	return out, service.Enable(r.Context(), r.Store, out.Service, out.ID)
}

func deregister(r *httpapi.Request, _ *wire.None) (out wire.Deregistered, err error) {
	lease := r.Params.Lease("lease")
	out.Service, out.ID, err = instanceOf(r)
	switch err = cmp.Or(err, r.Params.Err()); {
	case err != nil:
	case lease != 0:
		out.Deregistered, err = service.DeregisterWithLease(r.Context(), r.Store, out.Service, out.ID, lease)
	default:
		out.Deregistered, err = true, service.Deregister(r.Context(), r.Store, out.Service, out.ID)
	}
	return out, err
}
