package server

import (
	"github.com/concord-kv/concord/internal/telemetry/metrics"
	"github.com/concord-kv/concord/kv"
)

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
		ReservedBytes: s.reservedBytes(),
		Connections:   s.split.connections.Load(), Under: s.metrics.CallsInProgress(),
		Reads: reads, Writes: writes,
	}
}

// reservedBytes returns the memory for requests and responses in progress.
func (s *Server) reservedBytes() int64 {
	l := s.limits
	return l.results.used.Load() + l.requests.used.Load() + l.incomplete.total.Load() + requestCopies*s.gate.InFlightBytes()
}
