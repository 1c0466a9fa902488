package serve

import (
	"context"
	"log/slog"
	"strconv"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/telemetry/tracing"
	"github.com/concord-kv/concord/server"
)

// TraceSettings contains the settings for the export of traces.
type TraceSettings struct {
	Endpoint string `set:"trace-endpoint" usage:"OpenTelemetry collector that receives traces (OTLP), for example http://127.0.0.1:4317 (default: OTEL_EXPORTER_OTLP_ENDPOINT; if it is not set, no traces are recorded)"`
	Protocol string `set:"trace-protocol" usage:"protocol for traces: grpc or http (default: OTEL_EXPORTER_OTLP_PROTOCOL, or grpc)"`
	Sample   string `set:"trace-sample" usage:"share of the requests without a traceparent header that are traced, from 0 to 1 (default: OTEL_TRACES_SAMPLER_ARG, or 0.01)"`

	tracer *tracing.Tracer // nil if no traces are recorded
}

// flushTimeout limits the time to send the last traces and the last metrics when a member stops.
const flushTimeout = 2 * time.Second

func (s *TraceSettings) config(member string) (tracing.Config, error) {
	c := tracing.Config{Endpoint: s.Endpoint, Protocol: s.Protocol, Sample: -1, Member: member, Version: concord.Version}
	if s.Sample != "" {
		var err error
		if c.Sample, err = strconv.ParseFloat(s.Sample, 64); err != nil || c.Sample < 0 {
			return c, cmdutil.Usagef("invalid value %q for --trace-sample: must be 0 to 1, for example 0.01 for 1 %% of the requests", s.Sample)
		}
	}
	if err := c.Check(); err != nil {
		return c, cmdutil.Usagef("traces: %w", err)
	}
	return c, nil
}

// start creates the tracer, if a collector is configured. When the member stops, the caller must
// call end, which sends the remaining traces.
func (s *TraceSettings) start(ctx context.Context, member string, log *slog.Logger) (end func(), err error) {
	c, err := s.config(member)
	if err != nil {
		return nil, err
	}
	return s.Trace(ctx, c, log)
}

// Trace creates the tracer if c specifies a trace collector. The caller must call the returned
// function, which sends the remaining traces.
func (s *TraceSettings) Trace(ctx context.Context, c tracing.Config, log *slog.Logger) (end func(), err error) {
	end = func() {}
	if !c.Enabled() {
		return end, nil
	}
	c.Logger = log
	if s.tracer, err = tracing.New(ctx, c); err != nil {
		return end, err
	}
	return func() {
		ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
		defer cancel()
		if err := s.tracer.Shutdown(ctx); err != nil {
			log.Warn("failed to send the remaining traces before the member stopped", "error", err)
		}
	}, nil
}

// Options returns the options that make a member create spans.
func (s *TraceSettings) Options() []concord.Option {
	if s.tracer == nil {
		return nil
	}
	return []concord.Option{concord.Observe(s.tracer.Observer())}
}

// Apply makes the server create spans.
func (s *TraceSettings) Apply(cfg *server.Config) {
	if s.tracer != nil {
		cfg.Tracing = s.tracer
	}
}
