package kvstream

import (
	"context"
	"sync"
	"time"
)

const (
	// maxIdleWorkers limits the number of idle goroutines. Their stacks use memory that the limits
	// per connection do not cover.
	maxIdleWorkers = 1024
	maxIdleTime    = time.Second
)

// workers reuses goroutines, whose stacks have already grown to the size that a call needs.
type workers struct {
	spawn    func(func())
	stopping context.Context

	mu sync.Mutex
	// idle contains the channel on which each idle goroutine waits for a task.
	idle []chan func()
	// timer stops the idle goroutines when it fires; see endIdle. It is nil if no goroutine has
	// become idle since it last fired.
	timer *time.Timer
}

// newWorkers returns a pool of goroutines. The pool calls spawn to start each goroutine. Once the
// given context has ended, idle goroutines exit.
func newWorkers(stopping context.Context, spawn func(func())) *workers {
	w := &workers{spawn: spawn, stopping: stopping}
	context.AfterFunc(stopping, w.endIdle)
	return w
}

// run starts task in another goroutine.
func (w *workers) run(task func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if last := len(w.idle) - 1; last >= 0 {
		w.idle[last] <- task
		w.idle = w.idle[:last]
		return
	}
	tasks := make(chan func(), 1)
	tasks <- task
	w.spawn(func() {
		for task := range tasks {
			task()
			w.addIdle(tasks)
		}
	})
}

func (w *workers) addIdle(tasks chan func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.idle) == maxIdleWorkers || w.stopping.Err() != nil {
		close(tasks)
		return
	}
	w.idle = append(w.idle, tasks)
	if w.timer == nil {
		w.timer = time.AfterFunc(maxIdleTime, w.endIdle)
	}
}

func (w *workers) endIdle() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, tasks := range w.idle {
		close(tasks)
	}
	w.idle, w.timer = nil, nil
}
