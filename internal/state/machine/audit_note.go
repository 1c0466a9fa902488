package machine

// EncodeAuditNote encodes a command whose only effect is a record in the audit log. Use it for an
// action that changes no other state.
func EncodeAuditNote(dst []byte, action, target, details string) []byte {
	return appendBytes(appendBytes(appendBytes(append(dst, byte(kindAuditNote), 0), action), target), details)
}

func (m *Machine) runAuditNote(d *decoder) any {
	action := string(d.bytes())
	target := string(d.bytes())
	details := string(d.bytes())
	if d.end() != nil {
		return nil
	}
	if err := m.requireLevel(Level4, "a note in the audit"); err != nil {
		return err
	}
	m.audit(action, target, details)
	return m.headerResult()
}
