package machine

import (
	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/kv"
)

// EncodeAuth encodes a command that changes users or roles. The body has the format
//
//	auth = op (1 byte) name role hash noPassword (1 byte) access (1 byte) key end
func EncodeAuth(dst []byte, c *auth.Change) []byte {
	dst = append(dst, byte(kindAuth), 0, byte(c.Op))
	for _, s := range [...]string{c.Name, c.Role, c.Hash} {
		dst = appendBytes(dst, s)
	}
	dst = append(dst, boolByte(c.NoPassword), byte(c.Permission.Access))
	return appendBytes(appendBytes(dst, c.Permission.Key), c.Permission.End)
}

func (m *Machine) runAuth(d *decoder) any {
	c := auth.Change{Op: auth.Op(d.byte())}
	for _, s := range [...]*string{&c.Name, &c.Role, &c.Hash} {
		*s = string(d.bytes())
	}
	c.NoPassword = d.byte() == 1
	c.Permission.Access = kv.Access(d.byte())
	c.Permission.Key = d.bytes()
	c.Permission.End = d.bytes()
	if c.Op == 0 || c.Op > auth.LastOp {
		d.fail(errUnknown)
	}
	if d.end() != nil {
		return nil
	}
	return m.headerOrError(m.changeAuth(&c))
}

func (m *Machine) changeAuth(c *auth.Change) error {
	old := m.AuthTables()
	if old.RequiresRoot(c) && !m.access.caller.IsRoot() {
		return kv.ErrPermissionDenied
	}
	next, err := old.With(c)
	if err != nil || next == old {
		return err
	}
	if m.ClusterLevel() >= Level4 {
		next.RecordPasswordSetter(c, &m.access.caller)
	}
	tokens := m.access.tokens
	if c.Op == auth.Disable {
		tokens = auth.NewLoginTokens()
	}
	m.applied.hash.bytes(next.AppendChanged(nil, c))
	m.access.set(next, tokens)
	m.auditAuth(c)
	return nil
}
