package daemon

import (
	"strconv"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/telemetry/tracing"
)

// traceSettings contains the settings for the export of traces.
type traceSettings struct {
	Endpoint string `set:"trace-endpoint" usage:"OpenTelemetry collector that receives traces (OTLP), for example http://127.0.0.1:4317 (default: OTEL_EXPORTER_OTLP_ENDPOINT; if it is not set, no traces are recorded)"`
	Protocol string `set:"trace-protocol" usage:"protocol for traces: grpc or http (default: OTEL_EXPORTER_OTLP_PROTOCOL, or grpc)"`
	Sample   string `set:"trace-sample" usage:"share of the requests without a traceparent header that are traced, from 0 to 1 (default: OTEL_TRACES_SAMPLER_ARG, or 0.01)"`
}

func (s *traceSettings) config(member string) (tracing.Config, error) {
	c := tracing.Config{Endpoint: s.Endpoint, Protocol: s.Protocol, Sample: -1, Member: member, Version: concord.Version}
	if s.Sample != "" {
		var err error
		if c.Sample, err = strconv.ParseFloat(s.Sample, 64); err != nil || c.Sample < 0 {
			return c, usererr.Usagef("invalid value %q for --trace-sample: must be 0 to 1, for example 0.01 for 1 %% of the requests", s.Sample)
		}
	}
	if err := c.Check(); err != nil {
		return c, usererr.Usagef("traces: %w", err)
	}
	return c, nil
}
