package tracing

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlpmetric/otlpmetricgrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlpmetric/otlpmetrichttp"
	"go.opentelemetry.io/otel/sdk/instrumentation"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
)

// MetricExporter sends metrics to a collector. The metrics have the same names as in
// Prometheus. MetricExporter is safe for concurrent use.
type MetricExporter struct{ provider *metric.MeterProvider }

// SendMetrics starts to send the metrics of source. If interval is 0, OTEL_METRIC_EXPORT_INTERVAL
// applies, or one minute. SendMetrics does not wait for the collector, and ignores cfg.Sample.
func SendMetrics(ctx context.Context, cfg Config, interval time.Duration, source prometheus.Gatherer) (*MetricExporter, error) {
	cfg.Sample = 0
	if err := cfg.Check(); err != nil {
		return nil, err
	}
	exporter, err := cfg.metricExporter(ctx)
	if err != nil {
		return nil, fmt.Errorf("send metrics to %s: %w", cfg.Endpoint, err)
	}
	attributes, err := cfg.resource(ctx)
	if err != nil {
		return nil, err
	}
	preference := os.Getenv("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE")
	if preference != "" && !strings.EqualFold(preference, "cumulative") {
		cfg.logger().Warn("ignoring OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE: the metrics are always cumulative", "value", preference)
	}
	producer := &gathererProducer{source, cfg.Version, time.Now()}
	reader := metric.NewPeriodicReader(exporter, metric.WithInterval(interval), metric.WithProducer(producer))
	return &MetricExporter{metric.NewMeterProvider(metric.WithReader(reader), metric.WithResource(attributes))}, nil
}

func (c Config) metricExporter(ctx context.Context) (metric.Exporter, error) {
	if c.protocolOf("METRICS") == "http" {
		var opts []otlpmetrichttp.Option
		if c.Endpoint != "" {
			u, err := c.endpointURL("/v1/metrics")
			if err != nil {
				return nil, err
			}
			opts = append(opts, otlpmetrichttp.WithEndpointURL(u))
		}
		exporter, err := otlpmetrichttp.New(ctx, opts...)
		return httpMetrics{exporter}, err
	}
	opts := []otlpmetricgrpc.Option{otlpmetricgrpc.WithDialOption(closeIfSilent())}
	if c.Endpoint != "" {
		opts = append(opts, otlpmetricgrpc.WithEndpointURL(c.Endpoint))
	}
	return otlpmetricgrpc.New(ctx, opts...)
}

// Shutdown sends the metrics one last time and stops the exporter. If ctx ends first,
// Shutdown returns an error.
func (m *MetricExporter) Shutdown(ctx context.Context) error { return m.provider.Shutdown(ctx) }

// SendsMetrics reports whether metrics are exported. This requires an endpoint for metrics, set in
// c or in the environment. The variables OTEL_SDK_DISABLED and OTEL_METRICS_EXPORTER can turn the
// export off.
func (c Config) SendsMetrics() bool {
	exporters := strings.Split(cmp.Or(os.Getenv("OTEL_METRICS_EXPORTER"), "otlp"), ",")
	isOTLP := func(name string) bool { return strings.EqualFold(strings.TrimSpace(name), "otlp") }
	return c.enabled("METRICS") && slices.ContainsFunc(exporters, isOTLP)
}

// enabled reports whether an endpoint is set for a signal, which is TRACES or METRICS.
func (c Config) enabled(signal string) bool {
	return !sdkDisabled() &&
		cmp.Or(c.Endpoint, os.Getenv("OTEL_EXPORTER_OTLP_"+signal+"_ENDPOINT"), os.Getenv("OTEL_EXPORTER_OTLP_ENDPOINT")) != ""
}

// protocolOf returns the protocol for a signal (TRACES or METRICS): http or grpc.
func (c Config) protocolOf(signal string) string {
	protocol := cmp.Or(c.Protocol, os.Getenv("OTEL_EXPORTER_OTLP_"+signal+"_PROTOCOL"), os.Getenv("OTEL_EXPORTER_OTLP_PROTOCOL"))
	if strings.HasPrefix(protocol, "http") { // http/protobuf
		return "http"
	}
	return "grpc"
}

// endpointURL returns the URL of the collector, c.Endpoint. If this URL has no path, endpointURL
// appends the given default path.
func (c Config) endpointURL(path string) (string, error) {
	u, err := url.Parse(c.Endpoint)
	if err != nil {
		return "", err
	}
	if strings.Trim(u.Path, "/") == "" {
		u.Path = path
	}
	return u.String(), nil
}

type gathererProducer struct {
	source  prometheus.Gatherer
	version string
	// start is used as the start time of counters if the metric process_start_time_seconds is
	// missing.
	start time.Time
}

func (p *gathererProducer) Produce(context.Context) ([]metricdata.ScopeMetrics, error) {
	list, err := p.source.Gather()
	scope := metricdata.ScopeMetrics{Scope: instrumentation.Scope{Name: scopeName, Version: p.version}}
	r := converter{p.start, time.Now()}
	for _, family := range list {
		if family.GetName() == "process_start_time_seconds" && len(family.GetMetric()) == 1 {
			r.start = time.UnixMilli(int64(family.GetMetric()[0].GetGauge().GetValue() * 1000))
		}
	}
	for _, family := range list {
		if data := r.data(family); data != nil {
			scope.Metrics = append(scope.Metrics, metricdata.Metrics{
				Name: family.GetName(), Description: family.GetHelp(), Unit: unitOf(family.GetName()), Data: data,
			})
		}
	}
	return []metricdata.ScopeMetrics{scope}, err
}

// unitOf returns the UCUM unit of a metric, derived from its name.
func unitOf(name string) string {
	switch name = strings.TrimSuffix(name, "_total"); {
	case strings.HasSuffix(name, "_seconds"):
		return "s"
	case strings.HasSuffix(name, "_bytes"):
		return "By"
	}
	return ""
}

// converter converts Prometheus metrics to OpenTelemetry's format. Its fields say when the counters
// started at 0, and when they were read.
type converter struct{ start, now time.Time }

// data converts a metric, or returns nil if its type is unknown. Source: OpenTelemetry,
// "Prometheus and OpenMetrics Compatibility".
func (r converter) data(family *dto.MetricFamily) metricdata.Aggregation {
	const since = metricdata.CumulativeTemporality
	switch list := family.GetMetric(); family.GetType() {
	case dto.MetricType_COUNTER:
		points := convertAll(list, func(m *dto.Metric) metricdata.DataPoint[float64] {
			return metricdata.DataPoint[float64]{Attributes: labelAttributes(m), StartTime: r.start, Time: r.now, Value: m.GetCounter().GetValue()}
		})
		return metricdata.Sum[float64]{Temporality: since, IsMonotonic: true, DataPoints: points}
	case dto.MetricType_GAUGE, dto.MetricType_UNTYPED:
		return metricdata.Gauge[float64]{DataPoints: convertAll(list, func(m *dto.Metric) metricdata.DataPoint[float64] {
			return metricdata.DataPoint[float64]{
				Attributes: labelAttributes(m), Time: r.now, Value: m.GetGauge().GetValue() + m.GetUntyped().GetValue(),
			}
		})}
	case dto.MetricType_HISTOGRAM:
		return metricdata.Histogram[float64]{Temporality: since, DataPoints: convertAll(list, r.histogram)}
	case dto.MetricType_SUMMARY:
		return metricdata.Summary{DataPoints: convertAll(list, r.summary)}
	}
	return nil
}

func convertAll[P any](list []*dto.Metric, point func(*dto.Metric) P) []P {
	out := make([]P, len(list))
	for i, m := range list {
		out[i] = point(m)
	}
	return out
}

// labelAttributes converts labels to attributes.
func labelAttributes(m *dto.Metric) attribute.Set {
	all := make([]attribute.KeyValue, len(m.GetLabel()))
	for i, l := range m.GetLabel() {
		all[i] = attribute.String(l.GetName(), l.GetValue())
	}
	return attribute.NewSet(all...)
}

// histogram converts a Prometheus histogram. It reads the classic buckets, because dashboards
// and alerts use them.
func (r converter) histogram(m *dto.Metric) metricdata.HistogramDataPoint[float64] {
	h := m.GetHistogram()
	p := metricdata.HistogramDataPoint[float64]{
		Attributes: labelAttributes(m), StartTime: r.start, Time: r.now, Count: h.GetSampleCount(), Sum: h.GetSampleSum(),
	}
	below := uint64(0)
	for _, b := range h.GetBucket() {
		if !math.IsInf(b.GetUpperBound(), 1) { // the last bucket has no bound in OpenTelemetry
			p.Bounds = append(p.Bounds, b.GetUpperBound())
			p.BucketCounts = append(p.BucketCounts, b.GetCumulativeCount()-below)
			below = b.GetCumulativeCount()
		}
	}
	p.BucketCounts = append(p.BucketCounts, p.Count-below)
	return p
}

func (r converter) summary(m *dto.Metric) metricdata.SummaryDataPoint {
	s := m.GetSummary()
	p := metricdata.SummaryDataPoint{
		Attributes: labelAttributes(m), StartTime: r.start, Time: r.now, Count: s.GetSampleCount(), Sum: s.GetSampleSum(),
	}
	for _, q := range s.GetQuantile() {
		p.QuantileValues = append(p.QuantileValues, metricdata.QuantileValue{Quantile: q.GetQuantile(), Value: q.GetValue()})
	}
	return p
}
