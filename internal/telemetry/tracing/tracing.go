// Package tracing sends traces and metrics to an OpenTelemetry collector with OTLP.
//
// A [Tracer] records a span for each sampled request. The member adds child spans for the
// phases of the request, and each member that applies a write adds its own spans to the
// same trace. For a request that is not sampled, a Tracer only reads a header and
// generates a random number.
//
// A [MetricExporter] sends the same metrics that Prometheus can read.
package tracing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"net/url"
	"os"
	"strconv"
	"strings"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/concord-kv/concord/internal/diagnosis/logged"
)

// DefaultSample is the default of Config.Sample: 1 % of the requests.
const DefaultSample = 0.01

// Config configures the export of traces or metrics. The environment variables of
// OpenTelemetry apply to empty fields. Headers, certificates, timeouts and queues can only be
// set with these variables (OTEL_EXPORTER_OTLP_…, OTEL_TRACES_SAMPLER, OTEL_BSP_…,
// OTEL_RESOURCE_ATTRIBUTES). Source: OpenTelemetry, "Environment Variable Specification".
type Config struct {
	// Endpoint is the URL of the collector: https:// uses TLS, http:// does not.
	Endpoint string
	// Protocol is "grpc", the default, or "http".
	Protocol string
	// Sample is the share of requests that are sampled, from 0 to 1. If a request has a traceparent
	// header, this header decides whether it is sampled. If Sample is negative, OTEL_TRACES_SAMPLER
	// is used instead. If this variable is not set, [DefaultSample] is used.
	Sample float64
	// Service (default "concord"), Member and Version are sent as the attributes
	// service.name, service.instance.id and service.version.
	Service, Member, Version string
	// Logger logs export errors; nil disables this. OpenTelemetry has one error handler per
	// process, so only the Logger of the newest Tracer or MetricExporter is used.
	Logger *slog.Logger
}

// Enabled reports whether tracing is on. Tracing needs an endpoint, from c or from the environment.
// It can be turned off with OTEL_SDK_DISABLED or OTEL_TRACES_EXPORTER=none.
func (c Config) Enabled() bool {
	return c.enabled("TRACES") && os.Getenv("OTEL_TRACES_EXPORTER") != "none"
}

func sdkDisabled() bool {
	// Only "true" disables the SDK. OpenTelemetry specifies that other values, such as "1", mean
	// false.
	return strings.EqualFold(os.Getenv("OTEL_SDK_DISABLED"), "true")
}

// Check returns an error if the configuration is invalid. Invalid environment variables cause only
// a warning, as OpenTelemetry specifies.
func (c Config) Check() error {
	if c.Endpoint != "" {
		if u, err := url.Parse(c.Endpoint); err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
			return fmt.Errorf("invalid endpoint %q: must be a URL, for example http://127.0.0.1:4317 or https://HOST:PORT", c.Endpoint)
		}
	}
	switch c.Protocol {
	case "", "grpc", "http":
	default:
		return fmt.Errorf("invalid protocol %q: must be grpc or http", c.Protocol)
	}
	if c.Sample > 1 || math.IsNaN(c.Sample) {
		return fmt.Errorf("invalid sample ratio %v: must be 0 to 1, for example 0.01 for 1 %% of the requests", c.Sample)
	}
	return nil
}

type sampling struct {
	ratio float64 // of the requests without a parent span
	// ignoreParent ignores the sampling decision of a parent span. All requests are then sampled
	// with the configured ratio.
	ignoreParent bool
}

// sampling returns the sampling rules from the configuration, or from the environment if
// Sample is negative. It logs invalid variables and uses their defaults.
func (c Config) sampling() sampling {
	if c.Sample >= 0 {
		return sampling{ratio: c.Sample}
	}
	share := DefaultSample
	if arg := os.Getenv("OTEL_TRACES_SAMPLER_ARG"); arg != "" {
		n, err := strconv.ParseFloat(arg, 64)
		share = n
		if err != nil || !(n >= 0 && n <= 1) {
			share = DefaultSample
			c.logger().Warn("ignoring invalid OTEL_TRACES_SAMPLER_ARG: must be 0 to 1", "value", arg)
		}
	}
	switch kind := os.Getenv("OTEL_TRACES_SAMPLER"); kind {
	case "traceidratio":
		return sampling{ratio: share, ignoreParent: true}
	case "always_on":
		return sampling{ratio: 1, ignoreParent: true}
	case "always_off":
		return sampling{ignoreParent: true}
	case "parentbased_always_on":
		return sampling{ratio: 1}
	case "parentbased_always_off":
		return sampling{}
	case "", "parentbased_traceidratio":
	default:
		c.logger().Warn("ignoring invalid OTEL_TRACES_SAMPLER: "+
			"must be parentbased_traceidratio, traceidratio, always_on, always_off, parentbased_always_on or parentbased_always_off", "value", kind)
	}
	return sampling{ratio: share}
}

func (c Config) logger() *slog.Logger { return cmp.Or(c.Logger, slog.New(slog.DiscardHandler)) }

// Tracer records spans and sends them in the background. It discards spans that it cannot send
// in time, so requests never wait for the collector. Its methods are safe for concurrent use.
type Tracer struct {
	provider     *sdktrace.TracerProvider
	tracer       trace.Tracer
	threshold    uint64 // sampling ratio, multiplied by 2^63
	ignoreParent bool
}

// New returns a tracer. It does not wait for the collector.
func New(ctx context.Context, cfg Config) (*Tracer, error) {
	if err := cfg.Check(); err != nil {
		return nil, err
	}
	exporter, err := cfg.traceExporter(ctx)
	if err != nil {
		return nil, fmt.Errorf("send traces to %s: %w", cfg.Endpoint, err)
	}
	attributes, err := cfg.resource(ctx)
	if err != nil {
		return nil, err
	}
	if off := os.Getenv("OTEL_SDK_DISABLED"); off != "" && !strings.EqualFold(off, "false") {
		cfg.logger().Warn("ignoring invalid OTEL_SDK_DISABLED: must be true or false", "value", off)
	}
	rules := cfg.sampling()
	// Tell the OpenTelemetry SDK to keep every span. The sampling happens earlier, in shouldSample.
	provider := sdktrace.NewTracerProvider(sdktrace.WithBatcher(exporter), sdktrace.WithResource(attributes),
		sdktrace.WithSampler(sdktrace.AlwaysSample()))
	return &Tracer{
		provider: provider, tracer: provider.Tracer(scopeName, trace.WithInstrumentationVersion(cfg.Version)),
		threshold: uint64(rules.ratio * (1 << 63)), ignoreParent: rules.ignoreParent,
	}, nil
}

const scopeName = "github.com/concord-kv/concord"

func (c Config) resource(ctx context.Context) (*resource.Resource, error) {
	attributes, err := resource.New(ctx,
		resource.WithAttributes(attribute.String("service.name", cmp.Or(c.Service, "concord")), attribute.String("service.version", c.Version),
			attribute.String("service.instance.id", c.Member)),
		resource.WithTelemetrySDK(), resource.WithFromEnv())
	if errors.Is(err, resource.ErrPartialResource) {
		c.logger().Warn("ignoring invalid OTEL_RESOURCE_ATTRIBUTES", "error", err)
		err = nil
	}
	return attributes, err
}

// LogExportErrors sends the errors of all OpenTelemetry exporters in this process to log.
func LogExportErrors(log *slog.Logger) {
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) { log.Warn(logged.ExportFailed, "error", err) }))
}

func (c Config) traceExporter(ctx context.Context) (sdktrace.SpanExporter, error) {
	if c.protocolOf("TRACES") == "http" {
		var opts []otlptracehttp.Option
		if c.Endpoint != "" {
			u, err := c.endpointURL("/v1/traces")
			if err != nil {
				return nil, err
			}
			opts = append(opts, otlptracehttp.WithEndpointURL(u))
		}
		exporter, err := otlptracehttp.New(ctx, opts...)
		return httpSpans{exporter}, err
	}
	opts := []otlptracegrpc.Option{otlptracegrpc.WithDialOption(closeIfSilent())}
	if c.Endpoint != "" {
		opts = append(opts, otlptracegrpc.WithEndpointURL(c.Endpoint))
	}
	return otlptracegrpc.New(ctx, opts...)
}

// Shutdown sends the remaining spans and stops the tracer. If ctx ends first, Shutdown
// discards the remaining spans and returns an error.
func (t *Tracer) Shutdown(ctx context.Context) error { return t.provider.Shutdown(ctx) }

// shouldSample reports whether a request is sampled. parent is invalid if the client sent no span.
func (t *Tracer) shouldSample(parent trace.SpanContext) bool {
	if parent.IsValid() && !t.ignoreParent {
		return parent.IsSampled()
	}
	return rand.Uint64()>>1 < t.threshold
}
