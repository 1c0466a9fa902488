package service

import (
	"context"

	"github.com/concord-kv/concord/kv"
)

// A registration must notice within one renewal that the key of an instance has disappeared. A
// watch of the key saves the read after each renewal.

const (
	// maxWatchedInstances is the number of instances up to which a registration uses watches. With
	// more of them, one read of all keys is cheaper.
	maxWatchedInstances = 4
	// renewalsPerRead is how often a watched key is read anyway, because a restore removes keys
	// without an event. A watch that has ended starts again only then, so that a refused one is not
	// repeated at each renewal. After a deletion, the new key is watched at once; a whole fleet
	// would otherwise keep reading for minutes after an outage.
	renewalsPerRead = 40
)

// keyWatch waits for the first change of an instance's key.
type keyWatch struct {
	done chan struct{}
	// These fields are set before done is closed.
	changed kv.Revision // the revision of the change, or 0 after an error
	deleted bool
}

func (w *keyWatch) hasEnded() bool {
	select {
	case <-w.done:
		return true
	default:
		return false
	}
}

// needsRead counts a renewal, and reports whether the key may have changed. The caller has the
// turn of the Registration.
func (in *registered) needsRead() bool {
	in.renewals++
	isFullCheck := in.renewals%renewalsPerRead == 1
	if in.watch != nil && in.watch.hasEnded() {
		in.present = max(in.present, in.watch.changed-1) // older revisions may be compacted
		in.isWatchDue = in.watch.deleted
		in.watch = nil
	}
	if in.watch == nil && isFullCheck {
		in.isWatchDue = true
	}
	return in.watch == nil || isFullCheck
}

// watchKey starts a watch for changes after in.present, if one is due. The watch ends with ctx. The
// caller has the turn.
func (r *Registration) watchKey(ctx context.Context, in *registered) {
	if in.watch != nil || !in.isWatchDue || len(r.instances) > maxWatchedInstances {
		return
	}
	w := &keyWatch{done: make(chan struct{})}
	in.watch = w
	in.isWatchDue = false
	request := kv.WatchRequest{Key: in.ref().InstanceKey(), Start: in.present + 1, RequireLeader: true}
	r.running.Go(func() {
		defer close(w.done)
		for batch, err := range r.store.Watch(ctx, request) {
			if err != nil {
				return
			}
			if len(batch.Events) > 0 {
				w.changed = batch.Events[0].KV.ModRevision
				w.deleted = batch.Events[0].Type == kv.DeleteEvent
				return
			}
		}
	})
}
