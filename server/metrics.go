package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/server/conn"
	"github.com/concord-kv/concord/internal/telemetry/metrics"
	"github.com/concord-kv/concord/kv"
)

func (s *Server) newMetrics() *metrics.Metrics {
	source := metrics.Source{Status: s.member.Cluster.Status, Server: s.serverMetrics}
	if s.member.Caps.Stats != nil {
		source.Member = s.member.Caps.Stats.Figures
	}
	return metrics.New(source)
}

// Metrics returns the metrics that the page /metrics serves. With
// HTTPConfig.NoMetrics, the metrics that count events stay 0.
func (s *Server) Metrics() prometheus.Gatherer { return s.metrics }

func (s *Server) serverMetrics() metrics.Server {
	_, expiry := conn.Certificates(s.cfg.TLS, s.listeners)
	authRevision := uint64(1) // etcd's value without users
	if auth := s.member.Caps.Auth; auth != nil {
		authRevision = auth.Auth().Revision
	}
	received, sent := s.split.Traffic()
	healthy, unhealthy := s.ready.Counts()
	return metrics.Server{
		AuthRevision: authRevision,
		EtcdVersion:  etcdapi.Version, Quota: s.cfg.Etcd.Quota,
		Connections: s.limits.Usage().Connections, Received: received, Sent: sent,
		Healthy: healthy, Unhealthy: unhealthy,
		CertificateExpiry: expiry,
	}
}

// serverStats returns the request statistics that this member reports to other
// members. See [kv.ServerStatsSink].
func (s *Server) serverStats() kv.ServerStats {
	const service = "etcdserverpb.KV"
	reads, writes := s.metrics.MethodStats(service, "Range"), s.metrics.MethodStats(service, "Put", "DeleteRange", "Txn")
	for of, methods := range map[*kv.CallStats][]string{&reads: {"GET"}, &writes: {"PUT", "PATCH", "DELETE"}} { // the order does not matter
		for _, method := range methods {
			h := s.metrics.MethodStats(metrics.HTTP, method+" /v1/keys", method+" /v1/keys/{key...}")
			of.Took.Add(&h.Took)
			of.Failed += h.Failed
		}
	}
	return kv.ServerStats{
		ReservedBytes: s.limits.ReservedBytes(),
		Connections:   s.limits.Usage().Connections, Under: s.metrics.CallsInProgress(),
		Reads: reads, Writes: writes,
	}
}
