package tracing

import (
	"context"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/stalled"
)

// exportToStalled exports metrics and traces until both exporters have closed a connection.
func exportToStalled(t *testing.T, protocol, response string) {
	t.Helper()
	forMetrics, forTraces := stalled.Start(t, response), stalled.Start(t, response)
	metrics, err := SendMetrics(t.Context(), Config{Endpoint: forMetrics.URL, Protocol: protocol}, time.Millisecond, prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	tracer, err := New(t.Context(), Config{Endpoint: forTraces.URL, Protocol: protocol})
	if err != nil {
		t.Fatal(err)
	}
	for open := true; open; {
		_, span := tracer.tracer.Start(t.Context(), "call")
		span.End()
		_ = tracer.provider.ForceFlush(t.Context()) // fails, unless the background export has taken the span
		select {
		case <-forTraces.Closed:
			open = false
		default:
		}
	}
	<-forMetrics.Closed
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	_ = tracer.Shutdown(ctx) // no span is left
	if metrics.Shutdown(ctx) == nil {
		t.Errorf("after %q: the last export of metrics has returned no error", response)
	}
}

func TestStalledHTTPCollector(t *testing.T) {
	t.Setenv("OTEL_BSP_EXPORT_TIMEOUT", "100")
	t.Setenv("OTEL_METRIC_EXPORT_TIMEOUT", "100")
	for _, response := range []string{stalled.Silence, stalled.Body, stalled.Upgrade} {
		exportToStalled(t, "http", response)
	}
}

func TestStalledGRPCCollector(t *testing.T) {
	need.Long(t)
	t.Setenv("OTEL_BSP_EXPORT_TIMEOUT", "1000")
	exportToStalled(t, "grpc", stalled.Settings)
}
