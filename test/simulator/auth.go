package simulator

import (
	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/kv"
)

// authAdmin is a client that changes users, roles, permissions and access tokens, and enables or
// disables authentication. Other clients send requests as these users and with these tokens.
type authAdmin struct {
	client
	changes      int
	tokenManager *credential // the last created token with the right to manage tokens; its creation may have failed
}

// guestUser is the user without the root role.
const guestUser = "guest"

// initialAuthChanges are the first changes to users and roles in a simulation. Most of the later
// changes depend on them.
var initialAuthChanges = []auth.Change{
	{Op: auth.AddUser, Name: kv.RootName}, {Op: auth.GrantRole, Name: kv.RootName, Role: kv.RootName},
	{Op: auth.AddUser, Name: guestUser}, {Op: auth.AddRole, Role: "some"}, {Op: auth.GrantRole, Name: guestUser, Role: "some"}, {Op: auth.Enable},
}

func (a *authAdmin) changeAuth() {
	s := a.sim
	if s.clientsStopped {
		return
	}
	a.switchMember()
	cmd := &command{}
	if a.changes > len(initialAuthChanges) && s.clientRand.chance(0.4) {
		cmd = a.drawTokenCommand()
	} else {
		c := a.drawAuthChange()
		cmd.authChange = &c
	}
	a.propose(cmd, func(bool) { s.loop.after(s.clientRand.exponential(s.settings.workload.authInterval), a.changeAuth) })
}

func (a *authAdmin) drawAuthChange() auth.Change {
	a.changes++
	if a.changes <= len(initialAuthChanges) {
		return initialAuthChanges[a.changes-1]
	}
	r := a.sim.clientRand
	end := ""
	if r.chance(0.6) {
		end = a.sim.randomKey()
	}
	return auth.Change{
		Op: pick(r, auth.Enable, auth.Disable, auth.SetPassword, auth.AddUser, auth.DeleteUser, auth.AddRole, auth.DeleteRole,
			auth.GrantRole, auth.RevokeRole, auth.RevokePermission, auth.GrantPermission, auth.GrantPermission, auth.GrantPermission),
		Name: pick(r, guestUser, guestUser, kv.RootName), Role: pick(r, "some", "some", "other", kv.RootName), Hash: pick(r, "one", "two"),
		Permission: kv.Permission{Access: pick(r, kv.ReadAccess, kv.WriteAccess, kv.ReadWriteAccess, kv.ReadWriteAccess), Key: []byte(a.sim.randomKey()), End: []byte(end)},
	}
}

// drawCaller returns a random user or access token for a write. It returns nil for a write by the
// program that embeds Concord, which has all permissions.
func (c *client) drawCaller() *kv.Caller {
	r := c.sim.clientRand
	if !c.useCallers || r.chance(0.3) {
		return nil
	}
	if known := c.sim.workload.credentials; len(known) > 0 && r.chance(0.5) {
		return pick(r, known...).caller()
	}
	revision := c.sim.model.auth.Revision()
	return &kv.Caller{User: pick(r, guestUser, guestUser, kv.RootName, ""), AuthRevision: revision - pick[uint64](r, 0, 0, 0, 1)}
}

// authorize returns an error if the caller of the command may not execute its transaction.
func (m *model) authorize(c *command) error {
	s := m.subject(c.caller)
	return m.authorizeTxn(&s, c.txn)
}

func (m *model) authorizeTxn(s *auth.Subject, t *kv.Txn) error {
	var first error
	need := func(access kv.Access, key, end []byte) {
		if first == nil {
			first = s.CheckKeys(access, key, end)
		}
	}
	for _, c := range t.Compare {
		need(kv.ReadAccess, c.Key, c.End)
	}
	for _, op := range append(append([]kv.Op(nil), t.Success...), t.Failure...) {
		switch op.Kind {
		case kv.OpTxn:
			if first == nil {
				first = m.authorizeTxn(s, op.Txn)
			}
			continue
		case kv.OpRange:
			need(kv.ReadAccess, op.Range.Key, op.Range.End)
			continue
		}
		need(kv.WriteAccess, op.Key, op.End)
		if op.PrevKV {
			need(kv.ReadAccess, op.Key, op.End)
		}
		if op.Lease == 0 {
			continue
		}
		for _, key := range m.leaseKeys(op.Lease) {
			need(kv.WriteAccess, []byte(key), nil)
		}
	}
	return first
}
