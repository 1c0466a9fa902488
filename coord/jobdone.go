package coord

import (
	"context"
	"errors"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// Done deletes the job. It returns [ErrLost] if another worker may have received the job.
func (j *Job) Done(ctx context.Context) error {
	ctx, cancel := forCleanup(ctx)
	defer cancel()
	return errors.Join(j.replace(ctx, nil), j.lock.Release(ctx))
}

// replace deletes the job and this worker's lock on it. It executes the given operations in the
// same transaction.
func (j *Job) replace(ctx context.Context, more []kv.Op) error {
	t := kv.Txn{
		Compare: []kv.Compare{j.lock.Held()},
		Success: append(slices.Clip(more), kv.Op{Kind: kv.OpDelete, Key: j.key()}, kv.Op{Kind: kv.OpDelete, Key: j.lock.place.key}),
		Failure: []kv.Op{{Kind: kv.OpRange, Range: &kv.Range{Key: j.key(), KeysOnly: true}}},
	}
	if failure := j.queue.failureKey(j.entry); failure != nil {
		t.Success = append(t.Success, kv.Op{Kind: kv.OpDelete, Key: failure})
	}
	repeated := false
	attempt := func() error {
		res, err := j.queue.store.Txn(ctx, t)
		switch {
		case err != nil:
			repeated = true
			return err
		case res.Succeeded:
			return nil
		case repeated && len(res.Ops[0].Range.KVs) == 0: // an earlier attempt or another worker has deleted the job
			return j.checkEnded(ctx)
		}
		return ErrLost
	}
	if j.workerKey != nil { // the client of a Proxy repeats its request, and needs the outcome of each attempt
		return attempt()
	}
	err := j.lock.retry(ctx, attempt)
	if err == nil {
		j.lock.deleted = true
	}
	return err
}

// checkEnded checks whether this worker has deleted the job, in a request whose response was lost.
// It returns [ErrLost] if someone else has deleted the job.
func (j *Job) checkEnded(ctx context.Context) error {
	s := j.queue.store
	claim := &j.lock.place
	var released kv.Revision                                              // the revision at which the claim was deleted
	ctx, cancel := context.WithTimeoutCause(ctx, cleanupTimeout, ErrLost) // a replaced cluster has no such revision
	defer cancel()
	err := waitBatch(ctx, s, kv.WatchRequest{Key: claim.key, Start: claim.created + 1, NoPut: true}, func(b *kv.WatchBatch) bool {
		if len(b.Events) > 0 {
			released = b.Revision
		}
		return released != 0
	})
	if err != nil {
		return err
	}
	if released != 0 {
		res, err := s.Range(ctx, kv.Range{Key: j.key(), Revision: released, KeysOnly: true})
		// If the job still existed when its lock was deleted, this worker has lost the job. The
		// worker itself would have deleted both in one transaction.
		if len(res.KVs) > 0 {
			return ErrLost
		}
		if !errors.Is(err, kv.ErrCompacted) {
			return err
		}
	}
	// The revision that would show who deleted the job cannot be read, so check this worker's lease
	// instead. If the lease still exists, no other worker can have received the job.
	_, err = s.TimeToLive(ctx, j.lease, false)
	return err
}
