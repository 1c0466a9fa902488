package keysapi

import "github.com/concord-kv/concord/kv"

// merge delivers the batch b, which comes from s, the store watch of one range. The batches of all
// ranges are delivered in revision order, and changes of the same revision form one event. merge
// blocks until b is delivered, so at most one batch per range is in memory. The caller holds mu.
func (ws *watch) merge(s *source, b *kv.WatchBatch) (more bool) {
	if len(b.Events) == 0 {
		s.synced = max(s.synced, b.Revision)
		// Wake the watches of the other key ranges, which may be waiting for this watch to reach their revision.
		ws.wake.Broadcast()
		return ws.deliverPending(true)
	}
	s.pending = b
	s.synced = b.Revision - 1
	for s.pending != nil {
		if !ws.deliverPending(false) {
			return false
		}
		if s.pending == nil {
			break
		}
		for _, other := range ws.parts {
			if other.pending == nil && other.synced < s.pending.Revision {
				other.feed.AskProgress()
			}
		}
		ws.wake.Wait()
		if ws.stream.Context().Err() != nil {
			return false
		}
	}
	return true
}

// deliverPending sends pending changes to the client. An event stream has one store watch per key range, and the changes of a revision
// are sent only after all these watches have reached the revision. If there is nothing to send and the argument progress is true,
// deliverPending sends an event that reports only the revision. It returns false if the stream has ended.
func (ws *watch) deliverPending(progress bool) bool {
	for {
		rev, complete := ws.nextRevision()
		if !complete {
			break
		}
		var events []kv.Event
		for _, s := range ws.parts {
			if s.pending != nil && s.pending.Revision == rev {
				events = append(events, s.pending.Events...)
				s.synced, s.pending = rev, nil
			}
		}
		ws.wake.Broadcast()
		if ws.deliver(rev, events, false) != nil {
			return false
		}
		progress = false
	}
	if progress {
		return ws.deliver(ws.synced(), nil, true) == nil
	}
	return true
}

// nextRevision returns the next revision to deliver, and reports whether all changes of this
// revision are known. They are known if the store watch of each range has a pending batch for the
// revision, or has no changes at the revision.
func (ws *watch) nextRevision() (rev kv.Revision, complete bool) {
	rev = ws.synced() + 1
	for _, s := range ws.parts {
		if s.synced+1 == rev && s.pending == nil {
			return rev, false
		}
	}
	return rev, true
}
