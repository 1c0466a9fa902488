package access

import (
	"cmp"
	"context"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// Audit records an action that the caller was permitted to take; see [wiring.Access]. It only logs
// an error, because the action must also work during an outage, when operators need it most.
func (a *Access) Audit(ctx context.Context, action, target, details string) {
	m := a.host.Machine
	if !m.History().Enabled {
		return
	}
	// A client must not be able to prevent the record by closing its connection.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*peercall.Unit(a.host.ElectionTimeout))
	defer cancel()
	caller := a.Caller(ctx)
	user := trust.AuthorName(caller)
	subject := m.Subject(caller)
	if subject.CheckRight(kv.ManageCluster) != nil { // the state machine would deny the note
		stated := cmp.Or(kv.AuthorOf(ctx), new(kv.Author))
		ctx = kv.WithAuthor(kv.WithoutCaller(ctx), machine.OnBehalfOf(user, *stated))
	}
	_, err := a.host.Path.Write(ctx, func(dst []byte) []byte { return machine.EncodeAuditNote(dst, action, target, details) })
	if err != nil {
		a.host.Log.Info("the audit may lack this action", "action", action, "target", target, "user", user, "error", err)
	}
}
