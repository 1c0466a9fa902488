package tracing

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	metrics "go.opentelemetry.io/proto/otlp/metrics/v1"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/loopback"
)

// TestSendMetrics sends the metrics of a member with each protocol, and compares them with
// the metrics for Prometheus.
func TestSendMetrics(t *testing.T) {
	node, err := concord.Open(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	s, err := server.New(node, node, server.Config{Addrs: []string{"127.0.0.1:0"}})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	defer func() {
		cancel()
		if err := errors.Join(<-done, node.Close()); err != nil {
			t.Error(err)
		}
	}()
	// Calls are counted as soon as the server runs.
	counted := false
	for i := 0; i < 5 || !counted; i++ {
		if _, err := node.Put(t.Context(), "k", "v"); err != nil {
			t.Fatal(err)
		}
		list, err := s.Metrics().Gather()
		if err != nil {
			t.Fatal(err)
		}
		counted = slices.ContainsFunc(list, func(f *dto.MetricFamily) bool { return f.GetName() == "concord_api_seconds" })
	}
	for _, protocol := range []string{"grpc", "http"} {
		t.Run(protocol, func(t *testing.T) {
			collector := new(metricCollector)
			cfg := Config{Endpoint: collector.start(t, protocol), Protocol: protocol, Member: "n1", Version: "1.2.3"}
			exporter, err := SendMetrics(t.Context(), cfg, time.Hour, s.Metrics())
			if err != nil {
				t.Fatal(err)
			}
			if err := exporter.Shutdown(context.Background()); err != nil { // sends the metrics
				t.Fatal(err)
			}
			if got := collector.requestCount(); got != 1 {
				t.Errorf("requests: got %d, want 1", got)
			}
			metrics, resource := collector.received()
			for name, want := range map[string]string{"service.name": "concord", "service.instance.id": "n1", "service.version": "1.2.3"} {
				if got := resource[name]; got != want {
					t.Errorf("resource attribute %s: got %q, want %q", name, got, want)
				}
			}
			checkMetrics(t, s.Metrics(), metrics)
		})
	}
}

func TestMetricsFollowTheirInterval(t *testing.T) {
	for interval, perHour := range map[time.Duration]int64{0: 60, 15 * time.Second: 240} {
		synctest.Test(t, func(t *testing.T) {
			var collections atomic.Int64
			source := prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
				collections.Add(1)
				return nil, errors.New("nothing to send")
			})
			exporter, err := SendMetrics(t.Context(), Config{Endpoint: "http://" + loopback.For(t), Protocol: "http"}, interval, source)
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Hour + time.Second)
			if got := collections.Load(); got != perHour {
				t.Errorf("interval %v: got %d collections in an hour, want %d", interval, got, perHour)
			}
			_ = exporter.Shutdown(t.Context()) // the source fails
		})
	}
}

// otlpType returns the Prometheus type that corresponds to the type of m.
func otlpType(m *metrics.Metric) dto.MetricType {
	switch {
	case m.GetGauge() != nil:
		return dto.MetricType_GAUGE
	case m.GetSum().GetIsMonotonic():
		return dto.MetricType_COUNTER
	case m.GetHistogram() != nil:
		return dto.MetricType_HISTOGRAM
	case m.GetSummary() != nil:
		return dto.MetricType_SUMMARY
	}
	return dto.MetricType_UNTYPED
}

// checkMetrics compares the names, types and help texts of all received metrics with those
// of source, and the values of some metrics.
func checkMetrics(t *testing.T, source prometheus.Gatherer, received map[string]*metrics.Metric) {
	t.Helper()
	list, err := source.Gather()
	if err != nil {
		t.Fatal(err)
	}
	type description struct {
		Help string
		Type dto.MetricType
	}
	got, want, families := map[string]description{}, map[string]description{}, map[string]*dto.MetricFamily{}
	for _, f := range list {
		want[f.GetName()], families[f.GetName()] = description{f.GetHelp(), f.GetType()}, f
	}
	for name, m := range received {
		got[name] = description{m.Description, otlpType(m)}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Fatalf("metrics (-want +got):\n%s", diff)
	}
	checkGauges(t, families, received)
	checkCumulative(t, received)
}

func checkGauges(t *testing.T, families map[string]*dto.MetricFamily, received map[string]*metrics.Metric) {
	t.Helper()
	revisions := received["concord_revision"].GetGauge().GetDataPoints()
	if len(revisions) != 1 {
		t.Fatalf("values of concord_revision: got %d, want 1", len(revisions))
	}
	if got, want := revisions[0].GetAsDouble(), families["concord_revision"].GetMetric()[0].GetGauge().GetValue(); got != want {
		t.Errorf("concord_revision: got %v, want %v", got, want)
	}
	if revisions[0].TimeUnixNano == 0 {
		t.Error("time of concord_revision: got 0, want the current time")
	}
	roles := received["concord_role"].GetGauge().GetDataPoints()
	if got, want := len(roles), len(families["concord_role"].GetMetric()); got != want {
		t.Fatalf("values of concord_role: got %d, want %d", got, want)
	}
	if got := roles[0].Attributes; len(got) != 1 || got[0].Key != "role" {
		t.Errorf("attributes of concord_role: got %v, want only role", got)
	}
}

func checkCumulative(t *testing.T, received map[string]*metrics.Metric) {
	t.Helper()
	changes := received["concord_leader_changes_total"].GetSum()
	if got, want := changes.AggregationTemporality, metrics.AggregationTemporality_AGGREGATION_TEMPORALITY_CUMULATIVE; got != want {
		t.Errorf("temporality of concord_leader_changes_total: got %v, want %v", got, want)
	}
	if p := changes.GetDataPoints()[0]; p.StartTimeUnixNano == 0 || p.StartTimeUnixNano >= p.TimeUnixNano {
		t.Errorf("start of concord_leader_changes_total: got %d, want a time before %d", p.StartTimeUnixNano, p.TimeUnixNano)
	}
	writes := received["concord_log_write_seconds"]
	if got := writes.GetUnit(); got != "s" {
		t.Errorf("unit of concord_log_write_seconds: got %q, want %q", got, "s")
	}
	p := writes.GetHistogram().GetDataPoints()[0]
	if p.Count < 5 || p.GetSum() <= 0 {
		t.Errorf("concord_log_write_seconds: got %d writes in %v s, want at least 5 writes and more than 0 s", p.Count, p.GetSum())
	}
	if bounds, buckets := len(p.ExplicitBounds), len(p.BucketCounts); bounds != 18 || buckets != 19 {
		t.Errorf("concord_log_write_seconds: got %d bounds and %d buckets, want 18 and 19", bounds, buckets)
	}
	total := uint64(0)
	for _, n := range p.BucketCounts {
		total += n
	}
	if total != p.Count {
		t.Errorf("writes in all buckets of concord_log_write_seconds: got %d, want %d", total, p.Count)
	}
}

// TestSendMetricsPeriodically waits for three exports.
func TestSendMetricsPeriodically(t *testing.T) {
	collector := new(metricCollector)
	registry := prometheus.NewRegistry()
	registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "x_bytes_total"}, func() float64 { return 7 }))
	exporter, err := SendMetrics(t.Context(), Config{Endpoint: collector.start(t, "grpc")}, time.Millisecond, registry)
	if err != nil {
		t.Fatal(err)
	}
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for collector.requestCount() < 3 { // if this never ends, the time limit of the test applies
		<-tick.C
	}
	if err := exporter.Shutdown(context.Background()); err != nil {
		t.Fatal(err)
	}
	received, _ := collector.received()
	m := received["x_bytes_total"]
	if got := m.GetUnit(); got != "By" {
		t.Errorf("unit of x_bytes_total: got %q, want %q", got, "By")
	}
	if got := m.GetSum().GetDataPoints()[0].GetAsDouble(); got != 7 {
		t.Errorf("x_bytes_total: got %v, want 7", got)
	}
}

// TestShutdownWithoutCollector checks that Shutdown does not wait for a collector that does
// not respond.
func TestShutdownWithoutCollector(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0") // never accepts a connection
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	exporter, err := SendMetrics(t.Context(), Config{Endpoint: "http://" + l.Addr().String()}, time.Hour, prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := exporter.Shutdown(ctx); err == nil {
		t.Error("Shutdown: got no error, want one because the metrics were not sent")
	}
}

func TestSendsMetrics(t *testing.T) {
	for _, c := range []struct {
		endpoint, all, metrics, exporter, disabled string
		want                                       bool
	}{
		{want: false},
		{endpoint: "http://x:1", want: true},
		{all: "http://x:1", want: true},
		{metrics: "http://x:1", want: true},
		{all: "http://x:1", exporter: "none"},
		{all: "http://x:1", exporter: "prometheus"},
		{all: "http://x:1", exporter: "otlp", want: true},
		{all: "http://x:1", exporter: "otlp,prometheus", want: true},
		{all: "http://x:1", exporter: "console, OTLP", want: true},
		{all: "http://x:1", exporter: "console,prometheus"},
		{endpoint: "http://x:1", disabled: "true"},
	} {
		t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", c.all)
		t.Setenv("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", c.metrics)
		t.Setenv("OTEL_METRICS_EXPORTER", c.exporter)
		t.Setenv("OTEL_SDK_DISABLED", c.disabled)
		if got := (Config{Endpoint: c.endpoint}).SendsMetrics(); got != c.want {
			t.Errorf("SendsMetrics with %+v: got %v, want %v", c, got, c.want)
		}
	}
}

func TestIgnoredTemporalityIsLogged(t *testing.T) {
	const variable = "OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE"
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for preference, want := range map[string]bool{"": false, "Cumulative": false, "delta": true, "lowmemory": true} {
		t.Setenv(variable, preference)
		var log strings.Builder
		cfg := Config{Endpoint: "http://" + loopback.For(t), Logger: slog.New(slog.NewTextHandler(&log, nil))}
		exporter, err := SendMetrics(t.Context(), cfg, time.Hour, prometheus.NewRegistry())
		if err != nil {
			t.Fatal(err)
		}
		_ = exporter.Shutdown(ended) // no collector listens
		if strings.Contains(log.String(), variable) != want {
			t.Errorf("preference %q: got the log %q, want a warning: %v", preference, log.String(), want)
		}
	}
}

func TestSendMetricsInvalidEndpoint(t *testing.T) {
	if _, err := SendMetrics(t.Context(), Config{Endpoint: "nowhere"}, 0, prometheus.NewRegistry()); err == nil {
		t.Error(`SendMetrics to "nowhere": got no error, want one`)
	}
}
