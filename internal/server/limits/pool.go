package limits

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/sys/workqueue"
	"github.com/concord-kv/concord/kv"
)

// Pool is a memory budget that large requests or results share. Each client address has a
// queue for its calls that wait for memory. The pool serves these queues round robin. A call
// that needs more memory than the pool has waits until it can reserve the whole pool.
type Pool struct {
	// max is the size of the pool in bytes; 0 means no limit. max and free are set only once.
	max  int64
	free *workqueue.Queue
	// StallGrace is the interval over which the pool measures its throughput. It must not change
	// while the pool is in use.
	StallGrace time.Duration

	used    atomic.Int64 // reserved bytes
	waiting atomic.Int64 // calls that wait for memory
	// largest is the size in bytes of the largest reservation that is possible now, or 0 if
	// unknown. It can fall below the pool's size when the member is short of memory.
	largest atomic.Int64

	throughput throughput

	mu   sync.Mutex
	held map[*Reservation]struct{}
	// turns contains the waiting calls, in one queue per client address.
	turns map[uint64]*turn
	// waiters counts the waiting calls of each connection, including the announced ones.
	waiters map[*Account]int
}

// A turn makes the calls from one client address take turns to request memory from the pool. Only
// the first call competes for memory; the others wait behind it.
type turn struct {
	first *workqueue.Queue
	calls int // guarded by the mutex of the pool
}

// Reservation is the memory of one call.
type Reservation struct {
	conn  *Account // nil if it is unknown
	size  int64
	share int64 // the amount acquired from Pool.free; see Pool.shareOf
	since time.Time
	// uploading is true while the call waits for the rest of its request.
	uploading atomic.Bool
	seen      bool // by slowConns, which alone uses this field
}

// NewPool returns a pool with the given size in bytes; 0 means no limit.
func NewPool(most int64) *Pool {
	return &Pool{
		max: most, free: workqueue.New(most), StallGrace: stallGrace,
		held: map[*Reservation]struct{}{}, turns: map[uint64]*turn{}, waiters: map[*Account]int{},
	}
}

// Size returns the size of the pool in bytes.
func (p *Pool) Size() int64 { return p.max }

// Used returns the number of reserved bytes.
func (p *Pool) Used() int64 { return p.used.Load() }

// Waiting returns the number of calls that wait for memory.
func (p *Pool) Waiting() int64 { return p.waiting.Load() }

// delays reports whether a call of the connection c waits for memory.
func (p *Pool) delays(c *Account) bool {
	if p.Waiting() == 0 {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.waiters[c] > 0
}

// Transferred records that the whole request has arrived. After this call, the client can no longer
// count as too slow in sending it.
func (r *Reservation) Transferred() { r.uploading.Store(false) }

// shareOf returns how much of the pool a reservation of the given size takes.
func (p *Pool) shareOf(size int64) int64 {
	if left := p.largest.Load(); left > 0 && left < p.max {
		// Memory is scarce, so scale up the size. For example, if only half of the pool is really
		// available, each reservation counts twice.
		size = int64(float64(size) * float64(p.max) / float64(left))
	}
	return min(size, p.max)
}

// TryReserve reserves size bytes for a call, without waiting. It returns nil if too little memory
// is free. c is the memory account of the call's connection, and may be nil.
func (p *Pool) TryReserve(c *Account, size int64) *Reservation {
	share := p.shareOf(size)
	if !p.free.TryEnter(share) {
		return nil
	}
	return p.add(c, size, share)
}

// Reserve is like TryReserve, but waits for the memory until ctx ends.
func (p *Pool) Reserve(ctx context.Context, c *Account, size int64) (*Reservation, error) {
	return p.reserve(ctx, c, c, size, (*workqueue.Queue).Wait)
}

// Admit is like Reserve, for a call that has not started its work. It returns [kv.ErrOverloaded]
// if the call would miss its deadline.
func (p *Pool) Admit(ctx context.Context, c *Account, size int64) (*Reservation, error) {
	r, err := p.reserve(ctx, c, c, size, (*workqueue.Queue).Enter)
	if errors.Is(err, workqueue.ErrFull) {
		return nil, kv.ErrOverloaded
	}
	return r, err
}

// enterFunc is a method of [workqueue.Queue] that waits.
type enterFunc func(q *workqueue.Queue, ctx context.Context, weight int64) error

// reserve waits in the queue of the connection c. holder is c, or nil if the client cannot prolong
// the reservation; its connection is then never closed as a slow transfer.
func (p *Pool) reserve(ctx context.Context, c, holder *Account, size int64, enter enterFunc) (*Reservation, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	p.waiting.Add(1)
	defer p.waiting.Add(-1)
	first, leave := p.joinQueue(c)
	defer leave()
	if !first.TryEnter(1) {
		if err := enter(first, ctx, 1); err != nil {
			return nil, err
		}
		enter = (*workqueue.Queue).Wait // only a new call may be refused
	}
	defer first.Leave(1)
	share := p.shareOf(size)
	if err := enter(p.free, ctx, share); err != nil {
		return nil, err
	}
	return p.add(holder, size, share), nil
}

// joinQueue returns the queue in which the calls from one client address take turns to request
// memory. Call leave() when you no longer need it.
func (p *Pool) joinQueue(c *Account) (first *workqueue.Queue, leave func()) {
	var address uint64
	if c != nil {
		address = c.address
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiters[c]++
	t := p.turns[address]
	if t == nil {
		t = &turn{first: workqueue.New(1)}
		p.turns[address] = t
	}
	t.calls++
	return t.first, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.waiters[c]--
		if p.waiters[c] == 0 {
			delete(p.waiters, c)
		}
		t.calls--
		if t.calls == 0 {
			delete(p.turns, address)
		}
	}
}

func (p *Pool) add(c *Account, size, share int64) *Reservation {
	r := &Reservation{conn: c, size: size, share: share, since: time.Now()}
	p.used.Add(size)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.held[r] = struct{}{}
	return r
}

// Release releases the memory of r, unless it was already released.
func (p *Pool) Release(r *Reservation) {
	p.mu.Lock()
	_, held := p.held[r]
	delete(p.held, r)
	p.mu.Unlock()
	if !held {
		return
	}
	if r.conn == nil || !r.conn.aborted.Load() {
		p.throughput.completed.Add(r.size)
	}
	p.used.Add(-r.size)
	p.free.Leave(r.share)
}

// releaseConn releases the memory of all calls of the connection c, when c or its HTTP request
// ends.
func (p *Pool) releaseConn(c *Account) {
	for _, r := range p.list() {
		if r.conn == c {
			p.Release(r)
		}
	}
}

func (p *Pool) list() (all []*Reservation) {
	if p.used.Load() == 0 {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for r := range p.held {
		all = append(all, r)
	}
	return all
}
