package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/telemetry/tracing"
	"github.com/concord-kv/concord/server"
)

// metricSettings configures an additional address that serves metrics, and the collector to which
// the member sends metrics.
type metricSettings struct {
	Addr     string        `set:"metrics-addr" usage:"additional address, without TLS, that serves only /metrics, /health, /livez and /readyz"`
	Endpoint string        `set:"metrics-endpoint" usage:"OpenTelemetry collector that receives metrics (OTLP), for example http://127.0.0.1:4317 (default: OTEL_EXPORTER_OTLP_ENDPOINT; if it is not set, no metrics are sent)"`
	Protocol string        `set:"metrics-protocol" usage:"protocol for metrics: grpc or http (default: OTEL_EXPORTER_OTLP_PROTOCOL, or grpc)"`
	Interval time.Duration `set:"metrics-interval" usage:"time between two exports of metrics (default: OTEL_METRIC_EXPORT_INTERVAL, or 1m)"`
}

func (s *metricSettings) listen(cfg *server.Config) error {
	if s.Addr == "" {
		return nil
	}
	l, err := net.Listen("tcp", s.Addr)
	if err != nil {
		return fmt.Errorf("--metrics-addr: %w", err)
	}
	cfg.Logger.Info("serving metrics and health checks", "address", l.Addr().String())
	cfg.Listeners = append(cfg.Listeners, server.Listen(l, nil, server.OnlyHealth))
	return nil
}

func (s *metricSettings) config(member string) tracing.Config {
	return tracing.Config{Endpoint: s.Endpoint, Protocol: s.Protocol, Member: member, Version: concord.Version}
}

func (s *metricSettings) check() error {
	if s.Interval < 0 {
		return usererr.Usagef("invalid value %v for --metrics-interval: must not be negative", s.Interval)
	}
	if err := s.config("").Check(); err != nil {
		return usererr.Usagef("metrics: %w", err)
	}
	return nil
}

// exporter returns the function that sends metrics to the collector, or nil if no collector is
// configured.
func (s *metricSettings) exporter(member string, log *slog.Logger) []process.Task {
	cfg := s.config(member)
	if !cfg.SendsMetrics() {
		return nil
	}
	cfg.Logger = log
	return []process.Task{func(ctx context.Context, srv *server.Server) error {
		metrics, err := tracing.SendMetrics(ctx, cfg, s.Interval, srv.Metrics())
		if err != nil {
			return err
		}
		<-ctx.Done()
		flushCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), process.FlushTimeout)
		defer cancel()
		if err := metrics.Shutdown(flushCtx); err != nil {
			log.Warn("failed to send the remaining metrics before the member stopped", "error", err)
		}
		return nil
	}}
}
