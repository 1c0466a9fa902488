package pages

import (
	"context"
	"net/http"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/grpcwrap"
	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/server/grpcwire"
	"github.com/concord-kv/concord/internal/server/router"
	"github.com/concord-kv/concord/internal/sys/stack"
	"github.com/concord-kv/concord/internal/telemetry/metrics"
	"github.com/concord-kv/concord/kv"
)

// AddMetrics adds the pages /metrics and /debug/vars.
func AddMetrics(routes *router.Router, m *metrics.Metrics) {
	routes.Public("/metrics", getOrHead(func(w http.ResponseWriter, r *http.Request) {
		hasRole, err := routes.HasRole(r, kv.RootName, kv.ClusterRole, kv.TelemetryRole)
		if hasRole {
			m.ServeHTTP(w, r)
			return
		}
		isDenied := err == nil || kv.CodeOf(err) == kv.Unauthenticated // and not just without a quorum
		if isDenied && r.Header.Get("Authorization") != "" {
			routes.Failed(r, restrictedScrape)
		}
		m.ServeRestricted(w, r)
	}))
	routes.RequireRight("/debug/vars", kv.ReadTelemetry, getOnly(serveVars))
}

// restrictedScrape is for a scraper that misses metrics without getting an error.
var restrictedScrape = &diagnosis.Refusal{
	Reason: "RESTRICTED_METRICS", What: "full scrapes", Kind: kinds.StrayRequests,
	Cause:   "it gets only the public metrics, because its token is invalid or lacks the role " + kv.TelemetryRole,
	Next:    "give the scraper a token with this role",
	Command: "concord token create --role " + kv.TelemetryRole,
}

// CountCalls returns a registrar that registers services with g and counts all calls to them,
// including rejected ones.
func CountCalls(g grpc.ServiceRegistrar, m *metrics.Metrics) grpc.ServiceRegistrar {
	return grpcwrap.Wrap(g, counter{m}.countUnary, counter{m}.countStream)
}

type counter struct{ metrics *metrics.Metrics }

func (s counter) countUnary(service string, m *grpc.MethodDesc) {
	handle, c := m.Handler, s.metrics.AddMethod(service, m.MethodName, "unary")
	m.Handler = func(srv any, ctx context.Context, decode func(any) error, by grpc.UnaryServerInterceptor) (any, error) {
		stack.Grow()
		began := c.Begin()
		resp, err := handle(srv, ctx, decode, by)
		c.End(began, codeOf(err))
		return resp, err
	}
}

func (s counter) countStream(service string, m *grpc.StreamDesc) {
	handle, c := m.Handler, s.metrics.AddMethod(service, m.StreamName, streamKind(*m))
	m.Handler = func(srv any, stream grpc.ServerStream) error {
		began := c.Begin()
		err := handle(srv, countedStream{stream, c})
		c.End(began, codeOf(err))
		return err
	}
}

// codeOf returns the status code that gRPC sends for the error of a handler.
func codeOf(err error) codes.Code {
	if err == nil {
		return codes.OK
	}
	if st, ok := status.FromError(err); ok {
		return st.Code()
	}
	return status.FromContextError(err).Code()
}

func streamKind(s grpc.StreamDesc) string {
	switch {
	case s.ClientStreams && s.ServerStreams:
		return "bidi_stream"
	case s.ClientStreams:
		return "client_stream"
	}
	return "server_stream"
}

type countedStream struct {
	grpc.ServerStream
	call *metrics.Method
}

// SendMsg sends one response or a batch of responses, and counts them for the metrics.
func (s countedStream) SendMsg(m any) error {
	// gRPC's SendMsg cannot send a batch of responses, so grpcwire.Send writes a batch directly to
	// the transport. Bypassing the other stream wrappers is safe, because none of them inspects
	// responses.
	responses, err := grpcwire.Send(s.ServerStream, m)
	if err == nil {
		s.call.Sent(responses)
	}
	return err
}

func (s countedStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if err == nil {
		s.call.Received()
	}
	return err
}
