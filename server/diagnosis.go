package server

import (
	"time"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/workloads"
	"github.com/concord-kv/concord/internal/server/conn"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/kv"
)

// attach registers the functions through which the member reads this server's request statistics,
// its recent callers, and its problems for 'concord doctor'.
func (s *Server) attach() {
	m := &s.member
	if m.Caps.ServerStats != nil {
		m.Caps.ServerStats.TellServed(s.serverStats)
	}
	if m.Caps.ReportCallers != nil {
		m.Caps.ReportCallers(s.limits.Callers)
	}
	if m.Wiring.Doctor != nil {
		m.Wiring.Doctor.ObserveActivity(s.limits)
		examiner := &workloads.Examiner{Leases: m.Store, Cluster: m.Cluster}
		m.Wiring.Doctor.Attach(diagnosis.Examinations{
			Own: s.findings, Cluster: wire.SettingFindings, Data: examiner.Examine,
			Metrics: s.metrics.WriteText, Log: s.cfg.Logger, Refused: s.limits.Refused, ListenAddrs: s.listenAddrs,
		})
	}
}

func (s *Server) findings(self kv.Member) []kv.Finding {
	found, now := s.limits.Findings(), time.Now()
	found = append(found, s.growth.Findings(s.sizes)...)
	presented, _ := conn.Certificates(s.cfg.TLS, s.listeners)
	for _, e := range certs.Expiring(now, presented...) {
		found = append(found, e.Finding(self.Name, now))
	}
	found = append(found, s.fitness.Findings(self, conn.Leaves(s.cfg.TLS, s.listeners), now)...)
	if s.oidc != nil {
		found = append(found, s.oidc.Findings(self.Name)...)
	}
	return found
}

func (s *Server) listenAddrs() (addrs []string) {
	for _, l := range s.listeners {
		if l.Addr().Network() == "tcp" {
			addrs = append(addrs, l.Addr().String())
		}
	}
	return addrs
}

func (s *Server) sizes() workloads.Sizes {
	status := s.member.Cluster.Status()
	sizes := workloads.Sizes{Keys: status.Keys, LiveBytes: status.LiveBytes, HistoryBytes: status.HistoryBytes}
	if s.member.Caps.Stats != nil {
		sizes.Leases = int64(s.member.Caps.Stats.Figures().Leases.Live)
	}
	return sizes
}
