package machine

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/state/lease"
	"github.com/concord-kv/concord/kv"
)

// maxExpiredKeyBytes limits the total length of the keys in one expiry command, unless the command
// has only one key. This keeps the command below 1 MiB, a size that every request limit permits.
// With a larger command, the leader's proposal could fail forever, and then no lease or key would
// expire.
const maxExpiredKeyBytes = 512 << 10

// Expired returns the leases and keys that have expired by the given cluster time, earliest first.
// Each list has at most max elements; maxExpiredKeyBytes also limits the keys. The last result is
// true if the lists may be incomplete. Any goroutine may call Expired.
func (m *Machine) Expired(now kv.Time, max int) (leases []ExpiredLease, keys []ExpiredKey, more bool) {
	if m.expirySuspended() {
		return nil, nil, false
	}
	m.mu.Lock()
	expired, more := m.shared.leases.Expired(nil, now, max)
	keyBytes := 0
	for _, key := range m.shared.leases.ExpiredKeys(now) {
		keyBytes += len(key)
		tooLarge := len(keys) > 0 && keyBytes > maxExpiredKeyBytes
		if len(keys) == max || tooLarge {
			more = true
			break
		}
		keys = append(keys, ExpiredKey{Key: slices.Clone(key)})
	}
	m.mu.Unlock()
	slices.SortFunc(expired, func(a, b lease.Lease) int {
		return cmp.Or(cmp.Compare(a.Deadline, b.Deadline), cmp.Compare(a.ID, b.ID))
	})
	for _, l := range expired {
		leases = append(leases, ExpiredLease{ID: l.ID, Generation: l.Generation})
	}
	keys = m.addModRevisions(keys, now)
	selected := m.selectByQuota(keys)
	omitted := len(selected) < len(keys)
	return leases, selected, more || omitted
}

// selectByQuota selects the keys for one expiry command: either those under a prefix with a quota,
// or all others. The first key decides which. The change history stores the two kinds separately,
// so one command must not contain both.
func (m *Machine) selectByQuota(keys []ExpiredKey) []ExpiredKey {
	quotas := &m.config.Load().quotas
	hasQuota := len(keys) > 0 && quotas.of(keys[0].Key) != nil
	return slices.DeleteFunc(keys, func(k ExpiredKey) bool { return (quotas.of(k.Key) != nil) != hasQuota })
}

// addModRevisions looks up each key in the store and fills in its ModRevision. It returns only the
// keys that still exist and whose TTL has ended by the given time.
func (m *Machine) addModRevisions(keys []ExpiredKey, now kv.Time) []ExpiredKey {
	if len(keys) == 0 {
		return nil
	}
	v := m.View()
	defer v.Close()
	kept := keys[:0]
	for _, k := range keys {
		res, err := v.Range(&kv.Range{Key: k.Key, KeysOnly: true})
		if err != nil || len(res.KVs) == 0 {
			continue
		}
		if current := &res.KVs[0]; hasExpired(current, now) {
			kept = append(kept, ExpiredKey{Key: k.Key, ModRevision: current.ModRevision})
		}
	}
	return kept
}

// hasExpired reports whether k has a TTL that has ended at the cluster time now.
func hasExpired(k *kv.KeyValue, now kv.Time) bool { return k.Expires != 0 && k.Expires <= now }

// Expiry returns a command that removes expired leases and expired keys, at most max of each. Only
// the leader of the given term may propose the command. The result more is true if there may be
// other expired leases or keys. The command is nil if nothing has expired at the cluster time now.
//
// If only access tokens have expired, Expiry returns a command without leases and keys. That is
// sufficient, because applying any log entry removes the expired tokens.
func (m *Machine) Expiry(term kv.Term, now kv.Time, max int) (command []byte, more bool) {
	leases, keys, more := m.Expired(now, max)
	if len(leases)+len(keys) == 0 && now < m.access.published.Load().nextExpiry {
		return nil, more
	}
	return EncodeExpire(nil, term, leases, keys), more
}

// TimeCommand returns a command for the leader of term that changes nothing, but whose entry
// stores the current cluster time in the log. A new leader continues from the time of the
// last entry. Without time commands, a leader change in an idle cluster would therefore
// extend the lifetime of leases, keys and tokens.
//
// TimeCommand returns nil if nothing can expire, or if the cluster time of the last entry is
// not before the parameter since.
func (m *Machine) TimeCommand(term kv.Term, since kv.Time) []byte {
	last, access := kv.Time(m.clusterTime.Load()), m.access.published.Load()
	if last >= since {
		return nil
	}
	keysCanExpire := m.nextKeyDeadline() != math.MaxInt64
	loginsCanExpire := access.lastLoginDeadline > last
	if !keysCanExpire && !loginsCanExpire && !access.timeCommandDue(last, since) {
		return nil
	}
	return EncodeExpire(nil, term, nil, nil)
}

// These constants set how often the leader writes its time to the Raft log while any access token
// has a TTL. The interval is 1/64 of the time until the next expiry, and at most one hour.
const (
	timeCommandFraction    = 64
	maxTimeCommandInterval = kv.Time(time.Hour / time.Millisecond)
)

// timeCommandDue reports whether the leader should write its time to the Raft log again; see
// [Machine.TimeCommand].
//
// A new leader resumes the clock from the last logged time. If that time were old, access tokens
// would expire late.
func (a *publishedAccess) timeCommandDue(last, now kv.Time) bool {
	next := a.tables.NextExpiry()
	return next != math.MaxInt64 && now-last >= min((next-last)/timeCommandFraction, maxTimeCommandInterval)
}

// NextDeadline returns the cluster time at which the next lease, key or access token
// can expire, or math.MaxInt64 if there is none. Any goroutine may call it.
func (m *Machine) NextDeadline() kv.Time {
	return min(m.nextKeyDeadline(), m.access.published.Load().nextExpiry)
}

func (m *Machine) nextKeyDeadline() kv.Time {
	if m.expirySuspended() {
		return math.MaxInt64
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.shared.leases.NextDeadline()
}
