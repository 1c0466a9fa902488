package simulator

import (
	"bytes"
	"slices"
	"time"

	"github.com/concord-kv/concord/kv"
)

// checkExpiredTokens reports a violation if an access token still exists long after its deadline.
// It does nothing while there is no leader.
func (s *simulation) checkExpiredTokens(slack kv.Time) {
	leader := s.leader()
	if leader == nil {
		return
	}
	now := kv.Time(leader.state.ClusterTime(leader.clock()))
	slack += kv.Time(0).Add(s.settleTime())
	for id, t := range s.model.tokens {
		if t.expires != 0 && now > t.expires+slack {
			violate("access token %v has not expired: deadline %d, cluster time %d", id, t.expires, now)
		}
	}
}

// checkProgress reports a violation unless a request succeeds soon after the end of the faults.
func (s *simulation) checkProgress() {
	bound := 20*s.settings.election + 100*s.settings.network.latency + 2*time.Second
	before := s.stats.acknowledged
	from := s.loop.now
	s.loop.after(bound, func() {
		if s.stats.acknowledged == before {
			violate("no request was acknowledged within %v after the faults ended at %v; leader: %v", bound, time.Duration(from), s.leader())
		}
	})
}

// checkExpiry reports a violation if leases, keys or access tokens have not expired in time.
func (s *simulation) checkExpiry() {
	slack := kv.Time(0).Add(6*s.settings.election + 400*s.settings.applyTime + time.Second)
	s.checkExpiredTokens(slack)
	for id, l := range s.model.leases {
		if s.model.now > l.deadline+slack {
			violate("lease %d has not expired: deadline %d, cluster time %d", id, l.deadline, s.model.now)
		}
	}
	for key, item := range s.model.keys {
		if item.Expires != 0 && s.model.now > item.Expires+slack {
			violate("key %q has not expired: deadline %d, cluster time %d", key, item.Expires, s.model.now)
		}
	}
}

// checkFinalState reports a violation if any member ends the run with a state that differs from the
// reference model.
func (s *simulation) checkFinalState() {
	s.checkExpiry() // call it before waitForApply, because leaders stop expiring keys when the clients stop
	s.waitForApply()
	last := s.raft.lastCommitted()
	for _, m := range s.members {
		if !m.running() {
			if !m.retired {
				violate("%s is not running at the end", m)
			}
			continue
		}
		if applied := m.process.applyLoop.applied; applied != last && m.inCluster() {
			violate("%s has applied %d of %d entries at the end: %+v", m, applied, last, m.state)
		}
		m.checkState()
	}
	s.checkJournals()
	s.workload.checkedOps = s.clientHistory.check(2 * time.Second)
}

// waitForApply extends the simulation, so that members that started late can apply all entries.
func (s *simulation) waitForApply() {
	last, behind := s.raft.lastCommitted(), uint64(0)
	for _, m := range s.members {
		if !m.running() || !m.inCluster() {
			continue
		}
		if m.state.Commit < last {
			return
		}
		behind = max(behind, last-m.process.applyLoop.applied)
	}
	if behind > 0 {
		// Give the slowest member time to catch up. An unbatched entry takes 2*applyTime on
		// average, so 3*applyTime per entry leaves a margin.
		s.loop.run(s.loop.now + int64(400+3*behind)*int64(s.settings.applyTime))
	}
}

// inCluster reports whether the member is in the newest cluster configuration.
func (m *member) inCluster() bool {
	conf := m.sim.conf
	return slices.Contains(conf.GetVoters(), m.id) || slices.Contains(conf.GetLearners(), m.id)
}

// checkState compares the keys, history and leases of a member with those of the reference model,
// if both have applied the same entries.
func (m *member) checkState() {
	s, p := m.sim, m.process
	if p.applyLoop.applied != s.modelIndex {
		return
	}
	v := p.machine.View()
	defer v.Close()
	for rev := max(s.model.compacted, 1); rev <= s.model.revision; rev += 1 + (s.model.revision-max(s.model.compacted, 1))/8 {
		res, err := v.Range(&kv.Range{Key: []byte{0}, End: []byte{0}, Revision: rev})
		if want := s.model.rangeAt([]byte{0}, []byte{0}, rev); err != nil || !equalKVs(want, res.KVs) {
			violate("%s at revision %d has keys %s (%v), but the model has %s", m, rev, describeKVs(res.KVs), err, describeKVs(want))
		}
	}
	m.checkAuth()
	m.checkQuotas()
	m.checkLevel()
	leases, _ := v.Leases() // a call without a caller has all permissions and cannot fail
	if len(leases.IDs) != len(s.model.leases) {
		violate("%s has leases %v, but the model has %d leases", m, leases.IDs, len(s.model.leases))
	}
	for _, id := range leases.IDs {
		got, err := v.TimeToLive(id, true)
		l := s.model.leases[id]
		if err != nil || l == nil || got.TTL != l.ttl || got.Left != max(0, l.deadline.Sub(s.model.now)) {
			violate("%s: lease %d is %+v (%v), but the model has %+v", m, id, got, err, l)
		}
		keys := s.model.leaseKeys(id)
		if !slices.EqualFunc(keys, got.Keys, func(a string, b []byte) bool { return a == string(b) }) {
			violate("%s: lease %d has keys %q, but the model has %q", m, id, got.Keys, keys)
		}
	}
}

func (m *member) checkAuth() {
	if got, want := m.process.machine.AuthTables().Append(nil), m.sim.model.auth.Append(nil); !bytes.Equal(got, want) {
		violate("%s has authentication tables %x, but the model has %x", m, got, want)
	}
}
