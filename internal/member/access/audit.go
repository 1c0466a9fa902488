package access

import (
	"context"
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
)

// Audit records an operator's action in the history; see [wiring.Access]. It ignores errors, because the action must also work during
// an outage, when operators need it most.
func (a *Access) Audit(ctx context.Context, action, target, details string) {
	if m := a.host.Machine; m.ClusterLevel() >= machine.Level4 && m.History().Enabled {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		_, _ = a.host.Propose(ctx, nil, func(dst []byte) []byte { return machine.EncodeAuditNote(dst, action, target, details) })
	}
}
