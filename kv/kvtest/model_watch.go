package kvtest

import (
	"context"
	"iter"
	"time"

	"github.com/concord-kv/concord/kv"
)

// Watch implements [kv.Watcher]. The interval w.Progress is measured in real time, not on the
// model's clock.
func (m *Model) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	return func(yield func(kv.WatchBatch, error) bool) {
		next, first, err := m.openWatch(ctx, &w)
		if err != nil {
			yield(kv.WatchBatch{}, err)
			return
		}
		if !yield(kv.WatchBatch{Revision: first}, nil) {
			return
		}
		m.follow(ctx, &w, next, yield)
	}
}

func (m *Model) follow(ctx context.Context, w *kv.WatchRequest, next kv.Revision, yield func(kv.WatchBatch, error) bool) {
	idle := newIdleTimer(w.Progress)
	defer idle.stop()
	requests := w.ProgressRequests
	progressWanted := false
	for {
		batch, changed, err := m.nextBatch(ctx, w, next)
		switch {
		case err != nil:
			yield(kv.WatchBatch{}, err)
			return
		case len(batch.Events) > 0 || progressWanted:
			if !yield(batch, nil) {
				return
			}
			progressWanted = progressWanted && len(batch.Events) > 0
			idle.reset()
		}
		next = max(next, batch.Revision+1)
		if len(batch.Events) > 0 {
			continue
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-idle.expired():
			progressWanted = true
		case _, progressWanted = <-requests:
			if !progressWanted {
				requests = nil // the channel is closed
			}
		}
	}
}

// openWatch validates a watch request. It returns the revision at which the events start, and the
// revision of the empty batch that confirms the watch.
func (m *Model) openWatch(ctx context.Context, w *kv.WatchRequest) (next, first kv.Revision, err error) {
	if err := ctx.Err(); err != nil {
		return 0, 0, err
	}
	if err := m.limits.CheckWatch(w); err != nil {
		return 0, 0, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case w.Start == 0:
		return m.revision + 1, m.revision, nil
	case w.Start < m.compacted:
		return 0, 0, &kv.CompactedError{Compacted: m.compacted}
	}
	return w.Start, min(w.Start-1, m.revision), nil
}

// nextBatch returns the watch's first batch of events from the given revision on. If there is none,
// it returns an empty batch with the current revision. The channel is closed when the store changes
// again.
func (m *Model) nextBatch(
	ctx context.Context, w *kv.WatchRequest, next kv.Revision,
) (batch kv.WatchBatch, changed <-chan struct{}, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return batch, nil, err
	}
	for _, b := range m.history {
		if b.Revision < next {
			continue
		}
		events := m.wanted(w, b)
		if len(events) == 0 {
			continue
		}
		if b.Revision < m.compacted {
			return batch, nil, &kv.CompactedError{Compacted: m.compacted}
		}
		return kv.WatchBatch{Revision: b.Revision, Events: events}, m.changed, nil
	}
	return kv.WatchBatch{Revision: m.revision}, m.changed, nil
}

func (m *Model) wanted(w *kv.WatchRequest, b kv.WatchBatch) []kv.Event {
	var events []kv.Event
	for _, ev := range b.Events {
		if !kv.InRange(ev.KV.Key, w.Key, w.End) ||
			w.NoPut && ev.Type == kv.PutEvent || w.NoDelete && ev.Type == kv.DeleteEvent {
			continue
		}
		ev.KV = ev.KV.Clone()
		switch {
		case ev.Prev == nil:
		case w.PrevKV && b.Revision > m.compacted:
			prev := ev.Prev.Clone()
			ev.Prev = &prev
		default:
			ev.Prev = nil
		}
		events = append(events, ev)
	}
	return events
}

// idleTimer expires when a watch has yielded no batch for the duration d. If d is 0, it never
// expires.
type idleTimer struct {
	d     time.Duration
	timer *time.Timer
}

func newIdleTimer(d time.Duration) *idleTimer {
	s := &idleTimer{d: d}
	if d > 0 {
		s.timer = time.NewTimer(d)
	}
	return s
}

func (s *idleTimer) expired() <-chan time.Time {
	if s.timer == nil {
		return nil
	}
	return s.timer.C
}

func (s *idleTimer) reset() {
	if s.timer != nil {
		s.timer.Reset(s.d)
	}
}

func (s *idleTimer) stop() {
	if s.timer != nil {
		s.timer.Stop()
	}
}
