package keysapi

import "github.com/concord-kv/concord/kv"

// merge adds a batch from the watch of one key range to the client's stream, in revision order. The
// caller holds mu.
func (ws *watch) merge(s *source, b *kv.WatchBatch) (more bool) {
	if len(b.Events) == 0 {
		s.synced = max(s.synced, b.Revision)
		// Wake the goroutines that watch the other key ranges. Events are sent in revision order,
		// so they may be waiting for this key range to reach their revision.
		ws.wake.Broadcast()
		return ws.deliverPending(true)
	}
	s.pending = b
	s.synced = b.Revision - 1
	// Wait until the pending batch of events has been sent to the client. This keeps at most one
	// batch in memory for each watched key range.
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

// deliverPending sends the buffered events of each revision that all watched key ranges have
// reached. It returns false if the stream has ended.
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
	// If progress was requested and no event was sent, tell the client how far the watch has
	// advanced.
	if progress {
		return ws.deliver(ws.synced(), nil, true) == nil
	}
	return true
}

// nextRevision returns the next revision to send to the client, and whether its changes have
// arrived for all watched key ranges.
func (ws *watch) nextRevision() (rev kv.Revision, complete bool) {
	rev = ws.synced() + 1
	for _, s := range ws.parts {
		if s.synced+1 == rev && s.pending == nil {
			return rev, false
		}
	}
	return rev, true
}
