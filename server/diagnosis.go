package server

import (
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/api/workloads"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/server/conn"
	"github.com/concord-kv/concord/internal/setup/certs"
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

func (s *Server) findings(member string) []kv.Finding {
	found, now := s.limits.Findings(), time.Now()
	presented, _ := conn.Certificates(s.cfg.TLS, s.listeners)
	for _, e := range certs.Expiring(now, presented...) {
		kind, what, verb, next := "certificate", "certificate", "expires", "replace it; the member needs no restart"
		if e.IsCA {
			what = "certificate authority"
		}
		if now.After(e.NotAfter) {
			kind, verb = "certificate_expired", "has expired"
		}
		if e.Own {
			next = "replace it with 'concord cluster rotate-keys'"
		} else if e.Spare {
			kind, next = "certificate", "replace the certificates that it has signed, and remove it from the file"
		}
		problem := fmt.Sprintf("a %s %s on %s: %q, which %s has in %s",
			what, verb, e.NotAfter.UTC().Format(time.RFC3339), e.Subject.CommonName, member, e.Place)
		found = append(found, kv.NewFinding(kind, member, problem, next))
	}
	return found
}
