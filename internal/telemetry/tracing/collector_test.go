package tracing

import (
	"bytes"
	"compress/gzip"
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"

	metricsservice "go.opentelemetry.io/proto/otlp/collector/metrics/v1"
	traceservice "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	metrics "go.opentelemetry.io/proto/otlp/metrics/v1"
	spans "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

// startCollector starts a collector on loopback and returns its endpoint. A gRPC collector
// has the services that register adds. An HTTP collector has the given handler.
func startCollector(t *testing.T, protocol string, register func(*grpc.Server), handler http.HandlerFunc) (endpoint string) {
	t.Helper()
	if protocol == "http" {
		s := httptest.NewServer(handler)
		t.Cleanup(s.Close)
		return s.URL
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer()
	register(s)
	go func() { _ = s.Serve(l) }()
	t.Cleanup(s.Stop)
	return "http://" + l.Addr().String()
}

// decodeRequest decodes an export request that was sent over HTTP. It returns false after
// it has responded with an error.
func decodeRequest(w http.ResponseWriter, r *http.Request, path string, request proto.Message) bool {
	body, err := io.Reader(r.Body), error(nil)
	if r.Header.Get("Content-Encoding") == "gzip" {
		body, err = gzip.NewReader(r.Body)
	}
	var encoded []byte
	if err == nil {
		encoded, err = io.ReadAll(body)
	}
	if err == nil {
		err = proto.Unmarshal(encoded, request)
	}
	if err != nil || r.URL.Path != path {
		http.Error(w, "invalid request", http.StatusBadRequest)
		return false
	}
	w.Header().Set("Content-Type", "application/x-protobuf")
	return true
}

// traceCollector is a collector that stores the received spans.
type traceCollector struct {
	traceservice.UnimplementedTraceServiceServer
	mu       sync.Mutex
	spans    []*spans.Span
	requests bytes.Buffer // all encoded requests
}

func (c *traceCollector) start(t *testing.T, protocol string) (endpoint string) {
	t.Helper()
	return startCollector(t, protocol, func(s *grpc.Server) { traceservice.RegisterTraceServiceServer(s, c) }, func(w http.ResponseWriter, r *http.Request) {
		request := new(traceservice.ExportTraceServiceRequest)
		if decodeRequest(w, r, "/v1/traces", request) {
			_, _ = c.Export(r.Context(), request)
		}
	})
}

func (c *traceCollector) Export(_ context.Context, request *traceservice.ExportTraceServiceRequest) (*traceservice.ExportTraceServiceResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	encoded, err := proto.Marshal(request)
	if err != nil {
		return nil, err
	}
	c.requests.Write(encoded)
	for _, resource := range request.ResourceSpans {
		for _, scope := range resource.ScopeSpans {
			c.spans = append(c.spans, scope.Spans...)
		}
	}
	return new(traceservice.ExportTraceServiceResponse), nil
}

// spansNamed returns the received spans with this name.
func (c *traceCollector) spansNamed(name string) (found []*spans.Span) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.spans {
		if s.Name == name {
			found = append(found, s)
		}
	}
	return found
}

// one returns the only span with this name.
func (c *traceCollector) one(t *testing.T, name string) *spans.Span {
	t.Helper()
	found := c.spansNamed(name)
	if len(found) != 1 {
		t.Fatalf("spans named %q: got %v, want one", name, found)
	}
	return found[0]
}

// childNames returns the names of the children of a span, ordered by start time.
func (c *traceCollector) childNames(t *testing.T, parent *spans.Span) (names []string) {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	var children []*spans.Span
	for _, s := range c.spans {
		if !bytes.Equal(s.ParentSpanId, parent.SpanId) || !bytes.Equal(s.TraceId, parent.TraceId) {
			continue
		}
		children = append(children, s)
		if s.StartTimeUnixNano < parent.StartTimeUnixNano {
			t.Errorf("start of span %s: got %d, want at least %d, the start of its parent %s", s.Name, s.StartTimeUnixNano, parent.StartTimeUnixNano, parent.Name)
		}
		if s.EndTimeUnixNano < s.StartTimeUnixNano {
			t.Errorf("end of span %s: got %d, want at least %d, its start", s.Name, s.EndTimeUnixNano, s.StartTimeUnixNano)
		}
	}
	slices.SortStableFunc(children, func(a, b *spans.Span) int { return int(a.StartTimeUnixNano) - int(b.StartTimeUnixNano) })
	for _, s := range children {
		names = append(names, s.Name)
	}
	return names
}

// stringAttribute returns a text attribute of a span, or "".
func stringAttribute(s *spans.Span, key string) string {
	for _, a := range s.Attributes {
		if a.Key == key {
			return a.Value.GetStringValue()
		}
	}
	return ""
}

// metricCollector is a collector that stores the metrics of the last request.
type metricCollector struct {
	metricsservice.UnimplementedMetricsServiceServer
	mu       sync.Mutex
	metrics  map[string]*metrics.Metric // by name
	resource map[string]string          // attributes
	requests int
}

func (c *metricCollector) start(t *testing.T, protocol string) (endpoint string) {
	t.Helper()
	// The default timeouts are too short for a busy machine.
	t.Setenv("OTEL_EXPORTER_OTLP_TIMEOUT", "120000")
	t.Setenv("OTEL_METRIC_EXPORT_TIMEOUT", "120000")
	return startCollector(t, protocol, func(s *grpc.Server) { metricsservice.RegisterMetricsServiceServer(s, c) }, func(w http.ResponseWriter, r *http.Request) {
		request := new(metricsservice.ExportMetricsServiceRequest)
		if decodeRequest(w, r, "/v1/metrics", request) {
			_, _ = c.Export(r.Context(), request)
		}
	})
}

func (c *metricCollector) Export(_ context.Context, request *metricsservice.ExportMetricsServiceRequest) (*metricsservice.ExportMetricsServiceResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.metrics, c.resource = map[string]*metrics.Metric{}, map[string]string{}
	c.requests++
	for _, resource := range request.ResourceMetrics {
		for _, a := range resource.Resource.Attributes {
			c.resource[a.Key] = a.Value.GetStringValue()
		}
		for _, scope := range resource.ScopeMetrics {
			for _, m := range scope.Metrics {
				c.metrics[m.Name] = m
			}
		}
	}
	return new(metricsservice.ExportMetricsServiceResponse), nil
}

// received returns the metrics and the resource attributes of the last request.
func (c *metricCollector) received() (metrics map[string]*metrics.Metric, resource map[string]string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.metrics, c.resource
}

// requestCount returns the number of received requests.
func (c *metricCollector) requestCount() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.requests
}
