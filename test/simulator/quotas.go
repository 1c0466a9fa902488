package simulator

import (
	"maps"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// quotaAdmin is a simulated client that sets, changes and removes quotas. It chooses limits close
// to the current usage.
type quotaAdmin struct {
	client
	random random
}

// startQuotaAdmin starts, with a probability of 50%, a client that changes quotas. It does nothing
// if Options.Bug or Options.Shape is set.
func (s *simulation) startQuotaAdmin() {
	r := newRandom(s.options.Seed, "quotas")
	if s.options.Bug == nil && !s.options.Shape && r.chance(0.5) {
		s.loop.after(s.settings.election, (&quotaAdmin{client{sim: s, id: 400}, r}).change)
	}
}

func (a *quotaAdmin) change() {
	s := a.sim
	if s.clientsStopped {
		return
	}
	if s.model.level < machine.Level3 {
		s.loop.after(s.settings.election, a.change)
		return
	}
	a.switchMember()
	c := &kv.QuotaChange{Prefix: pick(a.random, "k00", "k01", "k02")}
	if use := usageOf(s.model.keys, kv.Quota{Prefix: c.Prefix}); a.random.chance(0.8) {
		c.MaxBytes, c.MaxKeys = new(1+a.random.Int64N(3*use.Bytes+100)), new(a.random.Int64N(2*use.Keys+3))
	}
	a.propose(&command{quota: c}, func(bool) { s.loop.after(a.random.exponential(4*s.settings.election), a.change) })
}

// usageOf returns q with the use of these keys.
func usageOf(keys map[string]kv.KeyValue, q kv.Quota) kv.Quota {
	for key, k := range keys {
		if strings.HasPrefix(key, q.Prefix) {
			q.Keys, q.Bytes = q.Keys+1, q.Bytes+int64(len(key)+len(k.Value))
		}
	}
	return q
}

func (m *model) changeQuota(c *kv.QuotaChange) any {
	if c.MaxBytes != nil {
		m.quotas[c.Prefix] = kv.Quota{Prefix: c.Prefix, MaxBytes: *c.MaxBytes, MaxKeys: *c.MaxKeys}
		return new(usageOf(m.keys, m.quotas[c.Prefix]))
	}
	q, ok := m.quotas[c.Prefix]
	if !ok {
		return kv.ErrQuotaNotFound
	}
	delete(m.quotas, c.Prefix)
	return &q
}

// exceedsQuota reports whether the transaction increases the bytes or keys under a prefix to more
// than the quota of that prefix allows.
func (txn *modelTxn) exceedsQuota() bool {
	if len(txn.model.quotas) == 0 {
		return false
	}
	keys := maps.Clone(txn.model.keys)
	for key, v := range txn.written {
		keys[key] = v.kv
		if v.deleted {
			delete(keys, key)
		}
	}
	for _, q := range txn.model.quotas {
		before, after := usageOf(txn.model.keys, q), usageOf(keys, q)
		if after.Bytes > max(before.Bytes, q.MaxBytes) || q.MaxKeys > 0 && after.Keys > max(before.Keys, q.MaxKeys) {
			return true
		}
	}
	return false
}

// checkQuotas reports a violation if the quotas of a member, or their usage, differ from those that
// follow from the reference model.
func (m *member) checkQuotas() {
	var want []kv.Quota
	for _, prefix := range slices.Sorted(maps.Keys(m.sim.model.quotas)) {
		want = append(want, usageOf(m.sim.model.keys, m.sim.model.quotas[prefix]))
	}
	if got := m.process.machine.Quotas(); !slices.Equal(got, want) {
		violate("%s has the quotas %+v, but the model has %+v", m, got, want)
	}
}
