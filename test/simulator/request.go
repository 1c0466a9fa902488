package simulator

import (
	"errors"
	"time"

	"github.com/concord-kv/concord/kv"
)

// request is a request of a client. It can need several attempts.
type request struct {
	client     *client
	start      int64
	deadline   int64
	notBefore  stateVersion
	idempotent bool // the request can be repeated without a second execution
	unknown    bool // an attempt may have been executed
	send       func(m *member, done func(any, error))
	done       func(res any, err error, unknown bool)
	next       func() // called instead of scheduling the client's next request
}

// stateVersion says how recent a state of the store is. The simulator uses it to detect stale
// responses.
type stateVersion struct {
	revision kv.Revision
	time     kv.Time
}

// start starts a request. The client repeats the request until it succeeds, fails with a final
// error, or reaches its deadline.
func (c *client) start(r *request) {
	r.client, r.start = c, c.sim.loop.now
	r.deadline = r.start + int64(4*c.sim.settings.workload.timeout)
	r.notBefore = c.sim.acknowledged
	r.try()
}

func (r *request) try() {
	c, s := r.client, r.client.sim
	if c.member == nil || !c.member.running() {
		r.retryOrFail(notExecuted{errors.New("connection refused")})
		return
	}
	c.attempts++
	call := c.attempts
	open := true
	answer := func(res any, err error) {
		if open && call == c.attempts {
			open = false
			r.handleResponse(res, err)
		}
	}
	r.send(c.member, answer)
	s.loop.after(s.settings.workload.timeout, func() { answer(nil, kv.ErrTimeout) })
}

func (r *request) handleResponse(res any, err error) {
	switch {
	case errors.Is(err, kv.ErrUnavailable):
		r.unknown = true
		r.retryOrFail(err)
	case isNotExecuted(err):
		r.retryOrFail(err)
	default:
		r.complete(res, err, false)
	}
}

// retryOrFail repeats the request after a pause, usually at another member, or returns the error.
func (r *request) retryOrFail(err error) {
	c := r.client
	if r.unknown && !r.idempotent || c.sim.loop.now >= r.deadline || c.sim.clientsStopped {
		r.complete(nil, err, true)
		return
	}
	if c.sim.clientRand.chance(0.7) {
		c.switchMember()
	}
	c.sim.loop.after(c.sim.clientRand.between(time.Millisecond, 100*time.Millisecond), r.try)
}

func (r *request) complete(res any, err error, unknown bool) {
	r.done(res, err, unknown)
	if r.next == nil {
		r.client.schedule()
	}
}
