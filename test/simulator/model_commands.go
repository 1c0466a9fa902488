package simulator

import (
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// applyCommand applies a committed command to the reference model. It compares the model's result
// with the result of the first member that applied the command, which is in the parameter "got".
func (m *model) applyCommand(s *simulation, term uint64, bytes []byte, got any) {
	c := s.workload.commands[string(bytes)]
	if c == nil {
		violate("unknown command of %d bytes was applied", len(bytes))
	}
	c.applied++
	if c.applied > c.proposed {
		violate("command was proposed %d times, but applied %d times: %s", c.proposed, c.applied, describeCommand(c))
	}
	before := m.revision
	want := m.execute(s, c, kv.Term(term))
	c.modelResults = append(c.modelResults, want)
	if !equalResult(want, got) {
		violate("wrong result at revision %d to %d: %s returned %s, but the model has %s", before, m.revision, describeCommand(c), describeResult(got), describeResult(want))
	}
}

func (m *model) execute(s *simulation, c *command, term kv.Term) any {
	switch {
	case c.piece != nil:
		m.storePiece(c.piece)
	case c.txn != nil:
		if c.caller != nil {
			if err := m.authorize(c); err != nil {
				s.stats.rejected++
				return err
			}
		}
		res, err := m.txn(c.txn, m.finishUpload(c))
		if err != nil {
			return err
		}
		return res
	case c.grant != nil:
		if m.leases[c.grant.ID] != nil {
			return kv.ErrLeaseExists
		}
		m.leases[c.grant.ID] = &modelLease{ttl: c.grant.TTL, deadline: m.now.Add(c.grant.TTL), requestedAt: c.proposedAt}
		return &kv.LeaseResult{Header: m.header(), ID: c.grant.ID, TTL: c.grant.TTL, Left: c.grant.TTL}
	case c.keepAlive != 0:
		l := m.leases[c.keepAlive]
		if l == nil {
			return kv.ErrLeaseNotFound
		}
		l.deadline = m.now.Add(l.ttl)
		l.generation++
		return &kv.LeaseResult{Header: m.header(), ID: c.keepAlive, TTL: l.ttl, Left: l.ttl}
	case c.revoke != 0:
		l := m.leases[c.revoke]
		if l == nil {
			return kv.ErrLeaseNotFound
		}
		if c.expiryBug {
			s.checkMinimumLifetime("lease", l.requestedAt, l.ttl)
		}
		m.removeLease(c.revoke)
	case c.compact != 0:
		if err := m.compact(c.compact); err != nil {
			return err
		}
	case c.expire != nil && c.expire.term == term:
		m.expire(s, c.expire)
	case c.quota != nil:
		return m.changeQuota(c.quota)
	case c.level != 0:
		m.level = max(m.level, c.level)
	case c.authChange != nil:
		next, err := m.auth.With(c.authChange)
		if err != nil {
			return err
		}
		m.auth = next
	case c.tokenChange != nil:
		if err := m.changeToken(c); err != nil {
			return err
		}
	}
	h := m.header()
	return &h
}

func (m *model) header() kv.Header { return kv.Header{Revision: m.revision, Time: m.now} }

func (m *model) compact(rev kv.Revision) error {
	switch {
	case rev <= m.compacted:
		return &kv.CompactedError{Compacted: m.compacted}
	case rev > m.revision:
		return kv.ErrFutureRevision
	}
	m.compacted = rev
	return nil
}

// expire removes the leases and keys that the leader has selected for expiry. It skips those that
// are not due, or were renewed or changed in the meantime.
func (m *model) expire(s *simulation, e *expiry) {
	for _, x := range e.leases {
		l := m.leases[x.ID]
		if l == nil || l.generation != x.Generation || l.deadline > m.now {
			continue
		}
		s.checkMinimumLifetime("lease", l.requestedAt, l.ttl)
		s.stats.expired++
		m.removeLease(x.ID)
	}
	var keys []string
	for _, x := range e.keys {
		item := m.keys[string(x.Key)]
		selected := item.ModRevision == x.ModRevision || m.level >= machine.Level5
		if selected && item.Expires != 0 && item.Expires <= m.now {
			keys = append(keys, string(x.Key))
		}
	}
	s.stats.expired += len(keys)
	m.deleteKeys(keys)
}

func (m *model) removeLease(id kv.LeaseID) {
	keys := m.leaseKeys(id)
	delete(m.leases, id)
	m.deleteKeys(keys)
}

// checkMinimumLifetime reports a violation if a lease, key or token expired before its TTL had
// passed in real time. The TTL starts with the last request that set or renewed it.
func (s *simulation) checkMinimumLifetime(what string, since int64, ttl time.Duration) {
	least := time.Duration(float64(ttl)*(1-2*s.settings.clockSkew)) - 2*time.Millisecond
	if lived := time.Duration(s.loop.now - since); lived < least {
		violate("%s with a TTL of %v expired only %v after its last renewal", what, ttl, lived)
	}
}

// checkClusterTime reports a violation if the timestamps in the Raft log advance faster than any
// member's clock can.
func (s *simulation) checkClusterTime(now int64) {
	most := int64(float64(s.loop.now)*(1+s.settings.clockSkew)/1e6) + 10
	if now > most {
		violate("cluster time is %d ms after only %d ms", now, s.loop.now/1e6)
	}
}
