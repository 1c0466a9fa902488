package machine

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"iter"
	"math"

	"github.com/concord-kv/concord/kv"
)

var errTokenLimit = kv.Errorf(kv.InvalidArgument, "invalid limit of an access token: must be 0 to %d", kv.MaxTokenLimit)

// EncodeTokenChange encodes a command that changes the limits of an access token.
//
// The 32-byte token ID is followed by the fields Rate, Watches, Leases and Suspended. An unchanged
// field is a 0 byte. A changed field is a 1 byte and the new value.
func EncodeTokenChange(dst []byte, id kv.TokenID, c kv.TokenChange) []byte {
	dst = append(append(dst, byte(kindTokenLimits), 0), id[:]...)
	for _, n := range [...]*int64{c.Rate, c.Watches, c.Leases} {
		dst = append(dst, boolByte(n != nil))
		if n != nil {
			dst = binary.AppendUvarint(dst, uint64(*n))
		}
	}
	if c.Suspended == nil {
		return append(dst, 0)
	}
	return append(dst, 1, boolByte(*c.Suspended))
}

func (d *decoder) tokenChange(l kv.TokenLimits) kv.TokenLimits {
	for _, n := range [...]*int64{&l.Rate, &l.Watches, &l.Leases} {
		if d.byte() == 1 {
			*n = d.atMost(kv.MaxTokenLimit, errTokenLimit)
		}
	}
	if d.byte() == 1 {
		l.Suspended = d.byte() == 1
	}
	return l
}

func (m *Machine) runTokenLimits(d *decoder) any {
	id := m.tokenOfCommand(d).ID
	old, _ := m.AuthTables().AccessToken(id) // LimitAccessToken reports a missing token
	l := d.tokenChange(old.Limits)
	if d.end() != nil {
		return nil
	}
	if err := m.requireLevel(Level3, "a limit of a token"); err != nil {
		return err
	}
	next, err := m.AuthTables().LimitAccessToken(&m.access.caller, id, l)
	if err != nil || l == old.Limits {
		return m.headerOrError(err)
	}
	m.applied.hash.mix(hashBytes(id[:])^uint64(kindTokenLimits), uint64(l.Rate)<<1|uint64(boolByte(l.Suspended)))
	m.applied.hash.mix(uint64(l.Watches), uint64(l.Leases))
	m.access.set(next, m.access.tokens)
	m.auditTokenLimits(cmp.Or(old.Name, id.String()), old.Limits, l)
	return m.headerResult()
}

func (m *Machine) auditTokenLimits(token string, old, now kv.TokenLimits) {
	switch {
	case now.Suspended && !old.Suspended:
		m.audit("token suspend", token, "")
	case old.Suspended && !now.Suspended:
		m.audit("token resume", token, "")
	}
	old.Suspended = false
	now.Suspended = false
	if old != now {
		m.audit("token set", token, fmt.Sprintf("%s; before: %s", cmp.Or(now.String(), "no limits"), cmp.Or(old.String(), "no limits")))
	}
}

// checkLeaseLimit returns an error if the caller has reached its maximum number of leases.
func (m *Machine) checkLeaseLimit(id kv.LeaseID) error {
	limit := m.access.caller.Limits().Leases
	// Do not apply the lease limit if this lease already exists, because a retried request must get
	// [kv.ErrLeaseExists].
	if limit == 0 || m.leaseExists(id) {
		return nil
	}
	if n := m.shared.leases.CreatedBy(m.callerName()); n >= limit {
		return kv.Errorf(kv.ResourceExhausted, "%w: %s has %d, and its limit is %d", kv.ErrTooManyLeases, m.recorder.user, n, limit)
	}
	return nil
}

func (m *Machine) recordCreator(id kv.LeaseID) {
	if name := m.callerName(); name != "" && m.ClusterLevel() >= Level3 {
		m.shared.leases.SetCreator(id, name)
		m.applied.hash.bytes([]byte(name))
	}
}

var errProtectedLease = kv.Errorf(kv.PermissionDenied,
	"%w: in this cluster, only its creator or an administrator can revoke a lease without keys", kv.ErrPermissionDenied)

// authorizeRevoke returns nil if the caller may revoke an existing lease. m.mu must be locked.
func (m *Machine) authorizeRevoke(id kv.LeaseID) error {
	for range m.shared.leases.Keys(id) { // for a lease with keys, only the permissions for these keys count
		return m.authorizeLease(id)
	}
	l, _ := m.shared.leases.Get(id)
	protected := m.Settings().ProtectLeases && l.Creator != m.callerName()
	if protected && m.access.caller.CheckRight(kv.ManageCluster) != nil {
		return errProtectedLease
	}
	return nil
}

// LeaseCreators yields the callers that have leases, with the number of their leases. Any goroutine
// may call it.
func (m *Machine) LeaseCreators() iter.Seq2[string, int64] {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.shared.leases.Copy().Creators()
}

// writeCallers writes a snapshot section. Each list in it is sorted, and starts with its length.
// The section contains:
//   - the setting ProtectLeases (1 byte)
//   - the limits of the access tokens, as a byte string encoded by package auth
//   - a list of lease creators, each with a list of lease IDs
func (c *stateSnapshot) writeCallers(s *sectionWriter) {
	s.byte(boolByte(c.config.settings.ProtectLeases))
	s.bytes(c.access.tables.AppendTokenLimits(nil))
	created := map[string][]kv.LeaseID{}
	for l := range c.leases.All() {
		if l.Creator != "" {
			created[l.Creator] = append(created[l.Creator], l.ID)
		}
	}
	s.uint(uint64(len(created)))
	for name, n := range c.leases.Creators() {
		s.string(name)
		s.uint(uint64(n))
		for _, id := range created[name] {
			s.uint(uint64(id))
		}
	}
}

func (c *stateSnapshot) readCallers(s *sectionReader) {
	c.config.settings.ProtectLeases = s.byte() == 1
	if data := s.bytes(math.MaxInt32); s.err == nil {
		s.err = c.access.tables.DecodeTokenLimits(data)
	}
	s.repeat(uint64(c.leases.Len()), func() {
		name := string(s.bytes(math.MaxUint16))
		s.repeat(uint64(c.leases.Len()), func() {
			if id := kv.LeaseID(s.int()); !c.leases.SetCreator(id, name) {
				s.failf("lease %v does not exist or has two creators", id)
			}
		})
	})
}
