package router

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/server/limits"
	"github.com/concord-kv/concord/kv"
)

// Failed counts the error of a request for 'concord doctor'.
func (p *Router) Failed(r *http.Request, err error) { p.limits.FailedIn(r.Pattern, p.client(r), err) }

// streamFailed returns a function like Failed that does not keep r in memory.
func (p *Router) streamFailed(r *httpapi.Request) func(error) {
	pattern, client := r.Pattern, p.client(r.Request)
	return func(err error) { p.limits.FailedIn(pattern, client, err) }
}

// recordRejectedReport leaves a record if r is a program's report, and a rate limit has rejected
// it. Without the record, 'concord apply --wait' would overlook the program.
func (p *Router) recordRejectedReport(r *http.Request, client gate.Client, rejection error) {
	isReport := r.Method == wire.ReportReader.Method && r.URL.Path == wire.ReportReader.Path
	needsRecord := isReport && p.Readers != nil && errors.Is(rejection, kv.ErrRateLimited)
	if !needsRecord || !p.limits.MayRecordRejection(client) {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), limits.RecordInterval)
	defer cancel()
	ctx, err := p.gate.Identify(ctx, client.Credentials)
	if err == nil {
		_ = p.Readers.RecordUnreadReport(ctx, kv.ErrRateLimited) // a later rejection tries again
	}
}

// countUnknownRoute repeats the path only in the detail, because it can contain a key.
func (p *Router) countUnknownRoute(r *http.Request) {
	refusal := &diagnosis.Refusal{
		Reason: "UNKNOWN_ROUTE", Cause: "the member does not serve their HTTP method or path", Kind: kinds.StrayRequests,
		Next: "if the program does not work, correct its method, its URL or its proxy; " +
			"health checks use /readyz, and /v1/openapi.yaml lists the routes",
		Detail: fmt.Sprintf("it sends %.20s %.200q", r.Method, r.URL.Path),
	}
	switch path := r.URL.Path; {
	case r.Method == http.MethodOptions, path == "/favicon.ico":
		return
	case strings.HasPrefix(path, "/v2/"):
		refusal.Kind = kinds.ClientErrors
		refusal.Cause = "they use version 2 of etcd's API, which Concord does not serve"
		refusal.Next = "let the program use version 3"
	case httpapi.IsConsulPath(path):
		refusal.Kind = kinds.ClientErrors
		refusal.Cause = "they use Consul's API, which Concord does not serve"
		refusal.Next = "let the program use etcd's API, or the routes in /v1/openapi.yaml"
	}
	p.Failed(r, refusal)
}
