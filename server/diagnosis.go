package server

import (
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/api/workloads"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/server/conn"
	"github.com/concord-kv/concord/kv"
)

// attach lets the member report what the server measures.
func (s *Server) attach() {
	m := &s.member
	if m.Caps.ServerStats != nil {
		m.Caps.ServerStats.TellServed(s.serverStats)
	}
	if m.Caps.ReportCallers != nil {
		m.Caps.ReportCallers(s.limits.Callers)
	}
	if m.Wiring.Doctor != nil {
		m.Wiring.Doctor.Attach(wiring.Examinations{
			Own: s.findings, Cluster: wire.SettingFindings, Data: new(workloads.Examination).Run, Metrics: s.metrics.WriteText,
		})
	}
}

func (s *Server) findings() []kv.Finding {
	found, c := s.limits.Findings(), conn.FirstToExpire(s.cfg.TLS, s.listeners)
	if c == nil || s.member.Caps.Stats == nil || time.Until(c.NotAfter) > min(14*24*time.Hour, c.NotAfter.Sub(c.NotBefore)/10) {
		return found
	}
	name := s.member.Caps.Stats.Figures().Name
	problem := fmt.Sprintf("the certificate of %s for clients is valid only until %s", name, c.NotAfter.UTC().Format(time.RFC3339))
	return append(found, kv.NewFinding("certificate", name, problem, "replace its file; the member needs no restart"))
}
