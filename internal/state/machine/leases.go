package machine

import (
	"bytes"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/state/lease"
	"github.com/concord-kv/concord/kv"
)

// leaseExists reports whether a lease exists. It locks m.mu, because [Machine.Expired] reorders the
// lease table on other goroutines.
func (m *Machine) leaseExists(id kv.LeaseID) bool {
	m.lock()
	_, ok := m.shared.leases.Get(id)
	return ok
}

// HasLease reports whether a lease exists. Any goroutine may call it.
func (m *Machine) HasLease(id kv.LeaseID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, ok := m.shared.leases.Get(id)
	return ok
}

// LeaseLeft returns the time that a lease had left at the last applied entry, or 0 if the lease
// does not exist. Any goroutine may call it.
func (m *Machine) LeaseLeft(id kv.LeaseID) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	l, _ := m.shared.leases.Get(id)
	return l.Remaining(m.shared.published.time)
}

func (m *Machine) runGrant(d *decoder) any {
	id, ttl := kv.LeaseID(d.int()), d.ttl().Milliseconds()
	if d.end() != nil {
		return nil
	}
	switch {
	case id <= 0:
		return kv.Errorf(kv.InvalidArgument, "invalid lease ID %d: must be positive", int64(id))
	case ttl == 0:
		return kv.ErrInvalidTTL
	}
	m.lock()
	if err := m.checkLeaseLimit(id); err != nil {
		return err
	}
	l, err := m.shared.leases.Grant(id, ttl, m.applied.time)
	if err != nil {
		return err
	}
	m.recordCreator(id)
	m.hashLease(l)
	return &kv.LeaseResult{Header: m.header(), ID: id, TTL: l.Duration(), Left: l.Duration()}
}

func (m *Machine) runKeepAlive(d *decoder) any {
	ids := make([]kv.LeaseID, 0, 1)
	for n := d.count(1); n > 0; n-- {
		ids = append(ids, kv.LeaseID(d.int()))
	}
	if d.end() != nil {
		return nil
	}
	m.lock()
	h := m.header()
	results := make([]kv.LeaseResult, len(ids))
	for i, id := range ids {
		results[i] = kv.LeaseResult{Header: h, ID: id}
		err := m.authorizeLease(id)
		var l lease.Lease
		if err == nil {
			l, err = m.shared.leases.Renew(id, m.applied.time)
		}
		if err != nil {
			if len(ids) == 1 {
				return err
			}
			continue
		}
		m.hashLease(l)
		results[i].TTL = l.Duration()
		results[i].Left = l.Duration()
	}
	if len(ids) == 1 {
		return &results[0]
	}
	return results
}

func (m *Machine) hashLease(l lease.Lease) {
	m.applied.hash.mix(uint64(l.ID), l.Generation)
	m.applied.hash.mix(uint64(l.TTL), uint64(l.Deadline))
}

func (m *Machine) runRevoke(d *decoder) any {
	id := kv.LeaseID(d.int())
	if d.end() != nil {
		return nil
	}
	if !m.leaseExists(id) {
		return kv.ErrLeaseNotFound
	}
	if err := m.authorizeRevoke(id); err != nil {
		return err
	}
	m.revoke(id)
	return m.headerResult()
}

// revoke removes a lease and deletes its keys at one revision, in key order.
func (m *Machine) revoke(id kv.LeaseID) {
	m.lock()
	m.keysToDelete = m.keysToDelete[:0]
	for key := range m.shared.leases.Keys(id) {
		m.keysToDelete = append(m.keysToDelete, bytes.Clone(key))
	}
	m.deleteListedKeys()
	m.shared.leases.Revoke(id)
	m.applied.hash.mix(uint64(id), uint64(kindRevoke))
}

// runExpire removes the leases and keys in the command, except those that changed after
// the leader listed them. As in etcd, each lease expires at its own revision. All keys
// with a TTL expire at one revision.
func (m *Machine) runExpire(d *decoder) any {
	term, leases, keys := d.expire()
	if d.end() != nil {
		return nil
	}
	// Ignore an expiry command that the leader of an earlier term has proposed. After a change of
	// the leader, the clients must first get time to renew their leases.
	if term != m.applied.term || m.expirySuspended() {
		return m.headerResult()
	}
	m.lock()
	before := m.store.Revision()
	for _, e := range leases {
		// A renewal can be committed after the leader has listed the lease as expired, but before
		// this command. Without the following check, the lease would expire although its holder has
		// received a confirmation of the renewal.
		l, ok := m.shared.leases.Get(e.ID)
		unchanged := ok && l.Generation == e.Generation
		if unchanged && l.Deadline <= m.applied.time {
			m.revoke(e.ID)
		}
	}
	m.expireKeys(keys)
	m.noteExpiry(before)
	return m.headerResult()
}

// expireKeys deletes the listed keys whose TTL has ended. Below feature level 5, it skips a key
// that was written again after the leader listed it. From that level on, such a write can keep the
// expiry time, and a key that is written all the time would be skipped forever.
func (m *Machine) expireKeys(keys []ExpiredKey) {
	m.keysToDelete = m.keysToDelete[:0]
	tx := m.store.Begin()
	for _, k := range keys {
		r, ok := tx.Get(k.Key)
		skipped := r.ModRevision != k.ModRevision && m.ClusterLevel() < Level5
		if ok && !skipped && hasExpired(&r.KeyValue, m.applied.time) {
			m.keysToDelete = append(m.keysToDelete, k.Key)
		}
	}
	tx.Discard()
	slices.SortFunc(m.keysToDelete, bytes.Compare)
	m.deleteListedKeys()
}
