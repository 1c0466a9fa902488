package filter

import (
	"context"
	"runtime"
	"sync"

	"golang.org/x/sync/semaphore"
)

// The size of a turn is the length of the JSON that it decodes, in bytes.
const (
	// callerSize limits the running turns of one caller, and totalSize those of all callers. A turn
	// up to the size of the difference therefore never waits because of one other caller.
	callerSize = maxJSON
	totalSize  = callerSize + callerSize/4
	// minTurnSize limits the number of running turns, each of which can occupy a thread.
	minTurnSize = 16 << 10
	// compileSize is the size of a turn that compiles an expression.
	compileSize = 128 << 10
)

// turns shares memory and CPU cores among the callers of a [Set]. Costly work needs a turn: a
// compilation, a value above smallJSON, or an evaluation of more than one lap. A turn waits in its
// caller's own queue first, so that a caller cannot fill the common one.
type turns struct {
	total *semaphore.Weighted
	// coreSize is the least that a turn counts for its caller, who can thus use half of the cores.
	coreSize int

	mu      sync.Mutex
	callers map[string]*callerQueue
}

type callerQueue struct {
	running *semaphore.Weighted
	turns   int // running or waiting; guarded by turns.mu
}

func newTurns() *turns {
	return &turns{
		total:    semaphore.NewWeighted(totalSize),
		coreSize: callerSize / max(1, runtime.GOMAXPROCS(0)/2),
		callers:  map[string]*callerQueue{},
	}
}

// run waits for a turn, and calls work in it. It returns the error of work or of ctx.
func (t *turns) run(ctx context.Context, caller string, size int, work func() error) error {
	size = min(max(size, minTurnSize), callerSize)
	own := t.enter(caller)
	defer t.leave(caller, own)

	ownSize := int64(max(size, t.coreSize))
	if err := own.running.Acquire(ctx, ownSize); err != nil {
		return err
	}
	defer own.running.Release(ownSize)

	if err := t.total.Acquire(ctx, int64(size)); err != nil {
		return err
	}
	defer t.total.Release(int64(size))
	return work()
}

func (t *turns) enter(caller string) *callerQueue {
	t.mu.Lock()
	defer t.mu.Unlock()
	q := t.callers[caller]
	if q == nil {
		q = &callerQueue{running: semaphore.NewWeighted(callerSize)}
		t.callers[caller] = q
	}
	q.turns++
	return q
}

func (t *turns) leave(caller string, q *callerQueue) {
	t.mu.Lock()
	defer t.mu.Unlock()
	q.turns--
	if q.turns == 0 {
		delete(t.callers, caller)
	}
}
