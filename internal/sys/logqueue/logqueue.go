// Package logqueue passes log records to a handler in the background, so that a blocked handler
// does not block the code that logs.
package logqueue

import (
	"context"
	"log/slog"
	"reflect"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// capacity is the maximum number of log messages that can wait in the queue to be written.
	capacity = 4096
	// flushTimeout is how long [Flush] waits for the queued log records to be written.
	flushTimeout = time.Second
)

// Wrap returns a logger that queues its records for the handler of l. The records keep their order
// and their time. If the queue is full, further records are lost, and a warning reports their
// number later. A goroutine runs only while records are queued, so the logger needs no Close.
//
// Wrap returns l itself if l is nil or already has a queue.
//
// The handler reads the attributes after the log call has returned. The queue copies slices, but
// the caller must not change a logged map, or the target of a logged pointer.
func Wrap(l *slog.Logger) *slog.Logger {
	if l == nil {
		return nil
	}
	if _, hasQueue := l.Handler().(handler); hasQueue {
		return l
	}
	return slog.New(handler{next: l.Handler(), queue: &queue{root: l.Handler()}})
}

// Flush waits up to one second until the logger's queued records are written. It does nothing if
// the logger has no queue.
func Flush(l *slog.Logger) {
	if l == nil {
		return
	}
	h, hasQueue := l.Handler().(handler)
	if !hasQueue {
		return
	}
	h.queue.mu.Lock()
	drained, busySince := h.queue.drained, h.queue.busySince
	h.queue.mu.Unlock()
	if drained == nil {
		return
	}
	// Wait until the log queue is empty, but at most flushTimeout from the start of the current
	// write. If that write is stuck, later calls of Flush thus return at once.
	select {
	case <-drained:
	case <-time.After(flushTimeout - time.Since(busySince)):
	}
}

// Observe makes the queue of l call f for each record of the level info or above, whatever the
// level of l is. f replaces an earlier observer. It runs in the goroutine that logs, and must not
// block. Observe does nothing if l has no queue.
func Observe(l *slog.Logger, f func(slog.Record)) {
	if h, hasQueue := l.Handler().(handler); hasQueue {
		h.queue.observer.Store(&f)
	}
}

type handler struct {
	next  slog.Handler
	queue *queue
}

func (h handler) Enabled(ctx context.Context, level slog.Level) bool {
	return h.observes(level) || h.next.Enabled(ctx, level)
}

func (h handler) observes(level slog.Level) bool {
	return level >= slog.LevelInfo && h.queue.observer.Load() != nil
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{next: h.next.WithAttrs(attrs), queue: h.queue}
}

func (h handler) WithGroup(name string) slog.Handler {
	return handler{next: h.next.WithGroup(name), queue: h.queue}
}

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	if h.observes(r.Level) {
		(*h.queue.observer.Load())(r)
		if !h.next.Enabled(ctx, r.Level) {
			return nil
		}
	}
	copied := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	for a := range r.Attrs {
		copied.AddAttrs(slog.Attr{Key: a.Key, Value: copySlice(a.Value.Resolve())})
	}
	h.queue.add(entry{ctx: context.WithoutCancel(ctx), handler: h.next, record: copied})
	return nil
}

// copySlice returns a copy of v if v is a slice, and otherwise v.
func copySlice(v slog.Value) slog.Value {
	if v.Kind() != slog.KindAny {
		return v
	}
	slice := reflect.ValueOf(v.Any())
	if slice.Kind() != reflect.Slice || slice.Len() == 0 {
		return v
	}
	return slog.AnyValue(reflect.AppendSlice(reflect.Zero(slice.Type()), slice).Interface())
}

type entry struct {
	ctx     context.Context
	handler slog.Handler
	record  slog.Record
	// lostAfter is the number of log records that were dropped directly after this one, because the
	// queue was full.
	lostAfter int
}

type queue struct {
	root     slog.Handler // receives the warnings about lost records
	observer atomic.Pointer[func(slog.Record)]

	mu        sync.Mutex
	entries   []entry
	drained   chan struct{} // closed when drain returns; nil while drain does not run
	busySince time.Time     // when drain began to work on its current record
}

func (q *queue) add(e entry) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.entries) == capacity {
		q.entries[capacity-1].lostAfter++
		return
	}
	q.entries = append(q.entries, e)
	if q.drained == nil {
		q.drained = make(chan struct{})
		q.busySince = time.Now()
		go q.drain()
	}
}

func (q *queue) drain() {
	for {
		e, ok := q.take()
		if !ok {
			return
		}
		_ = e.handler.Handle(e.ctx, e.record) // slog.Logger also ignores this error
		if e.lostAfter > 0 {
			slog.New(q.root).Warn("log lines were lost, because the log output was blocked or failed", "lines", e.lostAfter)
		}
	}
}

// take removes the oldest entry. If there is none, it marks the queue as drained, and returns
// false.
func (q *queue) take() (entry, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.entries) == 0 {
		close(q.drained)
		q.drained = nil
		q.entries = nil
		return entry{}, false
	}
	e := q.entries[0]
	q.entries = q.entries[1:]
	q.busySince = time.Now()
	return e, true
}
