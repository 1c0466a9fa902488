package httpapi

import (
	"container/list"
	"sync"
	"time"

	"github.com/concord-kv/concord/kv"
)

// These constants limit how many HTTP clients with request IDs a member admits. The limits are
// needed because the cluster stores at most 100,000 such clients, and cannot evict a client that
// was active within clientLifetime. clientsPerUser and keysPerUser (for idempotency keys) apply to
// one user. For all users together, a member admits twice as many. Even with nine members, part of
// the 100,000 therefore remains for clients of the gRPC API.
const (
	clientsPerUser = 4000
	keysPerUser    = 1000
	clientLifetime = 5 * time.Minute
)

// recentClients limits how many different clients may send request IDs to this member. It forgets a
// client that has been idle for [clientLifetime]. The zero value is ready for use.
type recentClients struct {
	mu      sync.Mutex
	byID    map[[16]byte]*list.Element
	order   list.List // of *recentClient, by the time of the last request
	perUser map[string]int
}

type recentClient struct {
	id   [16]byte
	user string
	last time.Time
}

// admit records that user has sent a request with the given client ID. It rejects a new ID if the
// user has recently used too many different IDs.
func (r *recentClients) admit(user string, id [16]byte, userLimit int) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byID == nil {
		r.byID, r.perUser = map[[16]byte]*list.Element{}, map[string]int{}
	}
	now := time.Now()
	if e := r.byID[id]; e != nil {
		e.Value.(*recentClient).last = now
		r.order.MoveToBack(e)
		return nil
	}
	r.expire(now)
	// Reject the new client ID if this user already has at least as many IDs as there are free
	// places in r.byID. This leaves room for other users. The capacity of r.byID is 2*userLimit.
	if r.perUser[user] >= 2*userLimit-len(r.byID) {
		return kv.WithNextStep(kv.ErrTooManyClients,
			"wait up to five minutes; send Concord-Request-ID: CLIENT:NUMBER, with the same CLIENT in all requests of a process")
	}
	r.byID[id] = r.order.PushBack(&recentClient{id, user, now})
	r.perUser[user]++
	return nil
}

func (r *recentClients) expire(now time.Time) {
	for e := r.order.Front(); e != nil && now.Sub(e.Value.(*recentClient).last) >= clientLifetime; e = r.order.Front() {
		c := r.order.Remove(e).(*recentClient)
		delete(r.byID, c.id)
		r.perUser[c.user]--
		if r.perUser[c.user] == 0 {
			delete(r.perUser, c.user)
		}
	}
}
