package simulator

import (
	"fmt"

	"github.com/concord-kv/concord/kv"
)

// workload contains all clients of the cluster.
type workload struct {
	clients      []*client
	leaseHolders []*leaseHolder
	watchers     []*watcher
	commands     map[string]*command // by encoded command
	checkedOps   int                 // number of operations in the linearizability check
	// Recently created access tokens, and the watches that use them.
	credentials  []*credential
	tokenWatches []*tokenWatch
}

func (s *simulation) startWorkload() {
	l := &s.settings.workload
	for i := range l.clients {
		c := &client{sim: s, id: i, useCallers: l.authInterval > 0 && i%2 == 0}
		s.workload.clients = append(s.workload.clients, c)
		c.schedule()
	}
	for i := range l.leaseHolders {
		h := &leaseHolder{client: client{sim: s, id: 100 + i}}
		s.workload.leaseHolders = append(s.workload.leaseHolders, h)
		h.run()
	}
	for i := range l.watchers {
		s.startWatcher(i)
	}
	if l.authInterval > 0 {
		s.loop.after(s.clientRand.exponential(l.authInterval), (&authAdmin{client: client{sim: s, id: 300}}).changeAuth)
	}
	s.startQuotaAdmin()
	s.startLevelAdmin()
	if l.compactInterval > 0 {
		s.loop.after(s.clientRand.exponential(l.compactInterval), (&compactor{client{sim: s, id: 200}}).compact)
	}
}

// randomKey returns a random key.
func (s *simulation) randomKey() string {
	return fmt.Sprintf("k%03d", s.clientRand.IntN(s.settings.workload.keys))
}

// expiringKey returns a random key that may expire. Such keys end with an odd digit. The
// linearizability check ignores these keys.
func (s *simulation) expiringKey() string {
	return fmt.Sprintf("k%03d", s.clientRand.IntN(s.settings.workload.keys)|1)
}

// mayExpire reports whether a key may have a lease or a TTL. The simulated clients set these only
// on keys that end with an odd digit.
func mayExpire(key string) bool { return (key[len(key)-1]-'0')&1 == 1 }

// heldLease returns a random lease that a client renews, or false if there is none.
func (s *simulation) heldLease() (kv.LeaseID, bool) {
	var ids []kv.LeaseID
	for _, h := range s.workload.leaseHolders {
		if h.lease != 0 {
			ids = append(ids, h.lease)
		}
	}
	if len(ids) == 0 {
		return 0, false
	}
	return pick(s.clientRand, ids...), true
}

// compactor is a client that compacts the history periodically.
type compactor struct{ client }

func (c *compactor) compact() {
	s := c.sim
	if s.clientsStopped {
		return
	}
	c.switchMember()
	again := func(bool) { s.loop.after(s.clientRand.exponential(s.settings.workload.compactInterval), c.compact) }
	behind := s.model.revision - s.model.compacted
	rev := s.model.compacted + kv.Revision(s.clientRand.Int64N(int64(behind)+1))
	if rev < 1 {
		again(false)
		return
	}
	c.propose(&command{compact: rev}, again)
}
