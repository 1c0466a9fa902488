package replica

import (
	"sync"

	"github.com/concord-kv/concord/internal/replica/core"
)

type inbox struct {
	wake     chan struct{} // has a value when there may be new work; capacity 1
	maxBytes int64

	mu     sync.Mutex
	space  sync.Cond
	inputs []core.Input
	bytes  int64 // size of the messages in inputs
	closed bool
}

func newInbox(maxBytes int64) *inbox {
	b := &inbox{wake: make(chan struct{}, 1), maxBytes: maxBytes}
	b.space.L = &b.mu
	return b
}

func (b *inbox) wakeUp() {
	select {
	case b.wake <- struct{}{}:
	default:
	}
}

// put adds an input that is not a message from another member. It does not block.
func (b *inbox) put(in core.Input) {
	b.mu.Lock()
	b.inputs = append(b.inputs, in)
	first := len(b.inputs) == 1
	b.mu.Unlock()
	if first {
		b.wakeUp()
	}
}

// receive adds a message from another member. It blocks while the queued messages exceed maxBytes.
// The limit for urgent messages is twice as high, so that other messages do not delay urgent ones.
func (b *inbox) receive(from uint64, payload []byte, urgent bool) {
	limit := b.maxBytes
	if urgent {
		limit *= 2
	}
	b.mu.Lock()
	for !b.closed && !b.hasSpace(len(payload), limit) {
		b.space.Wait()
	}
	if b.closed {
		b.mu.Unlock()
		return
	}
	b.bytes += int64(len(payload))
	b.inputs = append(b.inputs, core.Input{Kind: core.InputMessage, Peer: from, Payload: payload})
	first := len(b.inputs) == 1
	b.mu.Unlock()
	if first {
		b.wakeUp()
	}
}

// hasSpace reports whether a message of this size may be added. An empty queue accepts any size.
// The caller holds b.mu.
func (b *inbox) hasSpace(size int, limit int64) bool {
	return b.bytes == 0 || b.bytes+int64(size) <= limit
}

// take removes and returns all queued inputs. The queue stores later inputs in the given slice.
func (b *inbox) take(reuse []core.Input) []core.Input {
	clear(reuse)
	b.mu.Lock()
	inputs := b.inputs
	b.inputs = reuse[:0]
	b.bytes = 0
	b.mu.Unlock()
	b.space.Broadcast()
	return inputs
}

func (b *inbox) close() {
	b.mu.Lock()
	b.closed = true
	b.inputs = nil
	b.bytes = 0
	b.mu.Unlock()
	b.space.Broadcast()
}

// workQueue is a queue of work for one goroutine. It is unbounded, because the core already limits
// the work in progress.
type workQueue[T any] struct {
	wake  chan struct{} // has a value when there may be new work; capacity 1
	mu    sync.Mutex
	items []T
}

func newWorkQueue[T any]() *workQueue[T] { return &workQueue[T]{wake: make(chan struct{}, 1)} }

func (q *workQueue[T]) put(item T) {
	q.mu.Lock()
	q.items = append(q.items, item)
	q.mu.Unlock()
	q.wakeUp()
}

func (q *workQueue[T]) wakeUp() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

func (q *workQueue[T]) take() []T {
	q.mu.Lock()
	defer q.mu.Unlock()
	items := q.items
	q.items = nil
	return items
}
