package access

import (
	"context"
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
)

// Audit implements [wiring.Access]. It ignores a failure to record the action, because an operator needs these
// actions most during an outage.
func (a *Access) Audit(ctx context.Context, action, target, details string) {
	if m := a.host.Machine; m.ClusterLevel() >= machine.Level4 && m.History().Enabled {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		_, _ = a.host.Propose(ctx, nil, func(dst []byte) []byte { return machine.EncodeAuditNote(dst, action, target, details) })
	}
}
