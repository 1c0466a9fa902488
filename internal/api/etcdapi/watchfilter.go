package etcdapi

import (
	"time"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/keys/filter"
	"github.com/concord-kv/concord/kv"
)

// filteredWatch passes on to a watch only the events that match a filter.
//
// The filter writes to each event's Match field, so it needs its own copy of the events. Do not
// implement [kv.SharedWatchHandler] here.
type filteredWatch struct {
	to        *watch
	selection filter.Selection
	omitPrev  bool
	// notified is when the filter last passed events or a progress notification on to the watch. It
	// determines when the next progress notification is due, if the client has requested them.
	notified time.Time
}

func (a *API) withFilter(w *watch, r *kv.WatchRequest, x *extension.WatchCreateRequest) (_ kv.WatchHandler, err error) {
	if x.GetWhere() == "" && !x.GetChanged() {
		return w, nil
	}
	f := &filteredWatch{to: w, selection: filter.Selection{Changed: x.Changed}, omitPrev: x.OmitPrev || !r.PrevKV, notified: time.Now()}
	if x.Where != "" {
		watched := kv.Range{Key: r.Key, End: r.End}
		if f.selection.Where, err = a.compileFilter(w.stream.ctx, x.Where, watched); err != nil {
			return nil, err
		}
		if err = w.addMemory(f.selection.Where.Bytes()); err != nil {
			return nil, err
		}
	}
	w.filtered, r.PrevKV = true, true
	return f, nil
}

func (f *filteredWatch) Take(b kv.WatchBatch, err error) (more bool) {
	if err != nil || len(b.Events) == 0 {
		return f.to.Take(b, err)
	}
	if b.Events, err = f.selection.SelectContext(f.to.stream.ctx, b.Events); err != nil {
		return f.to.Take(b, err)
	}
	if len(b.Events) == 0 && !f.notificationDue() {
		return f.to.skip(b.Revision)
	}
	if f.omitPrev {
		for i := range b.Events {
			b.Events[i].Prev = nil
		}
	}
	f.notified = time.Now()
	return f.to.Take(b, nil)
}

// Admit implements [watch.Admit] by passing the call on to f.to, without any filtering.
func (f *filteredWatch) Admit(from, to kv.Revision) kv.Revision { return f.to.Admit(from, to) }

// notificationDue reports whether it is time to send a progress notification. The store does not
// always know: a watch looks busy to the store even if the filter discards all its events.
func (f *filteredWatch) notificationDue() bool {
	return f.to.notify && time.Since(f.notified) >= f.to.stream.api.opts.Progress
}

// skip records that the watch has no events to send up to revision rev. It returns false if the
// watch has ended.
func (w *watch) skip(rev kv.Revision) (more bool) {
	ws := w.stream
	ws.lockForWatch()
	defer ws.mu.Unlock()
	if !ws.isActive(w) {
		w.release()
		return false
	}
	w.synced = max(w.synced, rev)
	ws.finishProgress()
	return true
}
