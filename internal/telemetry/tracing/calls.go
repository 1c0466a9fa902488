package tracing

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"go.opentelemetry.io/otel/attribute"
	otelcodes "go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
	codepb "google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/grpcwrap"
	"github.com/concord-kv/concord/observe"
)

// The headers of W3C Trace Context.
const traceParent, traceState = "traceparent", "tracestate"

// headerCarrier reads the headers of a gRPC call.
type headerCarrier struct{ ctx context.Context }

func (c headerCarrier) Get(key string) string {
	if values := metadata.ValueFromIncomingContext(c.ctx, key); len(values) > 0 {
		return values[0]
	}
	return ""
}

func (headerCarrier) Set(string, string) {}

func (headerCarrier) Keys() []string { return []string{traceParent, traceState} }

// grpcParent returns the parent span that the client of a gRPC call has sent, or an invalid
// span. It allocates no memory if there is no parent.
func grpcParent(ctx context.Context) trace.SpanContext {
	if len(metadata.ValueFromIncomingContext(ctx, traceParent)) == 0 {
		return trace.SpanContext{}
	}
	return extractParent(ctx, headerCarrier{ctx})
}

func extractParent(ctx context.Context, headers propagation.TextMapCarrier) trace.SpanContext {
	return trace.SpanContextFromContext(propagation.TraceContext{}.Extract(context.WithoutCancel(ctx), headers))
}

// startServerSpan starts the span of a request. The returned context contains the trace, to
// which the member adds its own spans.
func (t *Tracer) startServerSpan(
	ctx context.Context, parent trace.SpanContext, name string, attributes ...attribute.KeyValue,
) (context.Context, trace.Span) {
	ctx, span := t.tracer.Start(trace.ContextWithSpanContext(ctx, parent), name, trace.WithSpanKind(trace.SpanKindServer),
		trace.WithAttributes(attributes...))
	return observe.WithTrace(ctx, pack(span.SpanContext())), span
}

// untracedServices are the name prefixes of the gRPC services that are not traced, because they do
// not read or write data.
var untracedServices = []string{"grpc.health.", "grpc.reflection."}

// Registrar returns a registrar that adds tracing to services and registers them with s. A
// bidirectional stream can last for days, so it has no span. The operations on the stream have
// spans.
func (t *Tracer) Registrar(s grpc.ServiceRegistrar) grpc.ServiceRegistrar {
	return grpcwrap.Wrap(s, t.unary, t.stream)
}

func isTraced(service string) bool {
	return !slices.ContainsFunc(untracedServices, func(prefix string) bool { return strings.HasPrefix(service, prefix) })
}

// rpcAttributes returns the attributes of OpenTelemetry's semantic conventions for RPC, version
// 1.43.
func rpcAttributes(service, method string) []attribute.KeyValue {
	return []attribute.KeyValue{attribute.String("rpc.system.name", "grpc"), attribute.String("rpc.method", service+"/"+method)}
}

func (t *Tracer) unary(service string, m *grpc.MethodDesc) {
	if !isTraced(service) {
		return
	}
	handle, name, attrs := m.Handler, service+"/"+m.MethodName, rpcAttributes(service, m.MethodName)
	m.Handler = func(srv any, ctx context.Context, decode func(any) error, by grpc.UnaryServerInterceptor) (any, error) {
		ctx, span := t.startCall(ctx, name, attrs)
		resp, err := handle(srv, ctx, decode, by)
		if span != nil {
			endCall(span, err)
		}
		return resp, err
	}
}

// startCall starts the span of a gRPC call. If the call is not sampled, the returned span is nil.
func (t *Tracer) startCall(ctx context.Context, name string, attrs []attribute.KeyValue) (context.Context, trace.Span) {
	parent := grpcParent(ctx)
	if !t.shouldSample(parent) {
		return ctx, nil
	}
	return t.startServerSpan(ctx, parent, name, attrs...)
}

func (t *Tracer) stream(service string, s *grpc.StreamDesc) {
	if !isTraced(service) {
		return
	}
	handle, name, attrs := s.Handler, service+"/"+s.StreamName, rpcAttributes(service, s.StreamName)
	s.Handler = func(srv any, stream grpc.ServerStream) error {
		ctx := stream.Context()
		parent := grpcParent(ctx)
		switch {
		case !t.shouldSample(parent):
			return handle(srv, stream)
		case s.ClientStreams && s.ServerStreams:
			if !parent.IsValid() {
				return handle(srv, stream)
			}
			return handle(srv, &tracedStream{stream, observe.WithTrace(ctx, pack(parent))})
		}
		ctx, span := t.startServerSpan(ctx, parent, name, attrs...)
		err := handle(srv, &tracedStream{stream, ctx})
		endCall(span, err)
		return err
	}
}

type tracedStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s *tracedStream) Context() context.Context { return s.ctx }

// endCall ends a span with the status code of the response. It does not record the error
// message, because the message can contain keys.
func endCall(span trace.Span, err error) {
	code := codes.OK
	if err != nil {
		if st, ok := status.FromError(err); ok {
			code = st.Code()
		} else {
			code = status.FromContextError(err).Code()
		}
	}
	span.SetAttributes(attribute.String("rpc.response.status_code", codepb.Code_name[int32(code)]))
	switch code {
	case codes.Unknown, codes.DeadlineExceeded, codes.Unimplemented, codes.Internal, codes.Unavailable, codes.DataLoss:
		span.SetStatus(otelcodes.Error, code.String()) // OpenTelemetry's conventions for servers
	}
	span.End()
}

// Handler adds tracing to the HTTP API and to the JSON gateway. The gRPC call that the gateway
// sends for an HTTP request is a child of the request's span.
func (t *Tracer) Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		gateway := strings.HasPrefix(r.URL.Path, "/v3")
		if !gateway && !strings.HasPrefix(r.URL.Path, "/v1/") {
			next.ServeHTTP(w, r)
			return
		}
		headers := propagation.HeaderCarrier(r.Header)
		parent := extractParent(r.Context(), headers)
		sampled := t.shouldSample(parent)
		if !sampled && gateway {
			// The HTTP request is not sampled. Mark the gRPC call that the JSON gateway sends for
			// it as not sampled too.
			setGatewayParent(r, "00-"+unsampledParent+"-00")
		}
		if !sampled {
			next.ServeHTTP(w, r)
			return
		}
		ctx, span := t.startServerSpan(r.Context(), parent, r.Method, attribute.String("http.request.method", r.Method))
		defer span.End()
		r = r.WithContext(ctx)
		if gateway {
			h := http.Header{}
			propagation.TraceContext{}.Inject(ctx, propagation.HeaderCarrier(h))
			setGatewayParent(r, h.Get(traceParent))
			span.SetName(r.Method + " /v3")
			next.ServeHTTP(w, r)
			return
		}
		response := &statusWriter{ResponseWriter: w, status: http.StatusOK}
		next.ServeHTTP(response, r)
		span.SetAttributes(attribute.Int("http.response.status_code", response.status))
		if response.status >= http.StatusInternalServerError {
			span.SetStatus(otelcodes.Error, "")
		}
		if response.status != http.StatusNotFound { // clients can request any number of unknown paths
			span.SetName(spanName(r))
		}
	})
}

// spanName returns the name of the span for an HTTP request. It uses the route pattern instead of
// the URL path if possible, because the path can contain a key of the store.
func spanName(r *http.Request) string {
	if strings.Contains(r.Pattern, " ") { // method and path
		return r.Pattern
	}
	return r.Method + " " + r.URL.Path
}

// unsampledParent is a dummy trace ID and span ID. A "traceparent" header needs both, even if it
// only says "do not trace this call".
const unsampledParent = "00000000000000000000000000000001-0000000000000001"

func setGatewayParent(r *http.Request, parent string) {
	r.Header = r.Header.Clone()
	r.Header.Set("Grpc-Metadata-Traceparent", parent)
}

// statusWriter records the status of a response.
type statusWriter struct {
	http.ResponseWriter
	status int
}

func (w *statusWriter) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap is for [http.ResponseController].
func (w *statusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
