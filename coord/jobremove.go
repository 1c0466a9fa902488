package coord

import (
	"context"

	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/kv"
)

var errJobTaken = &kv.Error{Code: kv.FailedPrecondition, Message: "a worker or another client has taken the job"}

// Remove deletes a waiting job, a delayed job or a dead letter. j must come from [Queue.Jobs]. If
// the job is running, or has left its place since then, the error has the code
// [kv.FailedPrecondition]. The queue still remembers the ID; see [Queue.AddWithID].
func (q *Queue) Remove(ctx context.Context, j JobInfo) error {
	t := q.deleteUnclaimed(j.entry)
	if j.State == JobDead {
		t = q.deleteDead(j.entry)
	}
	res, err := q.store.Txn(keyclass.Intervention(ctx, "queue rm"), t)
	if err == nil && !res.Succeeded {
		return errJobTaken
	}
	return err
}

// deleteUnclaimed returns a transaction that deletes a job with its delay and its last failure,
// unless a worker has the job.
func (q *Queue) deleteUnclaimed(entry string) kv.Txn {
	job, claim := []byte(q.name+queuekey.Jobs+entry), []byte(q.name+queuekey.Claims+entry)
	t := kv.Txn{
		Compare: []kv.Compare{
			{Key: job, Target: kv.CompareCreate, Relation: kv.NotEqual},
			{Key: claim, Target: kv.CompareLease}, // only the claim of a worker has a lease
		},
		Success: []kv.Op{{Kind: kv.OpDelete, Key: job}, {Kind: kv.OpDelete, Key: claim}},
	}
	if failure := q.failureKey(entry); failure != nil {
		t.Success = append(t.Success, kv.Op{Kind: kv.OpDelete, Key: failure})
	}
	return t
}
