package tracing

import (
	"context"
	"time"

	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"github.com/concord-kv/concord/internal/sys/httpcall"
)

// closeIfSilent closes a gRPC connection whose collector responds neither to an export nor to a
// ping. The deadline of an export ends only its stream, so the next export would hang again.
func closeIfSilent() grpc.DialOption {
	return grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 10 * time.Second})
}

// httpSpans closes the HTTP connection of an export at the deadline that the SDK has set.
type httpSpans struct{ sdktrace.SpanExporter }

func (e httpSpans) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	return httpcall.Do(ctx, func(ctx context.Context) error { return e.SpanExporter.ExportSpans(ctx, spans) })
}

// httpMetrics is like [httpSpans]. Without it, an export that hangs blocks the stop of the member.
type httpMetrics struct{ metric.Exporter }

func (e httpMetrics) Export(ctx context.Context, metrics *metricdata.ResourceMetrics) error {
	return httpcall.Do(ctx, func(ctx context.Context) error { return e.Exporter.Export(ctx, metrics) })
}
