package coord

import (
	"context"
	"time"

	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/kv"
)

// failureTTL is the TTL of the key that stores the reason of a job's last failure. The key needs a TTL, because workers of older
// versions do not delete it with the job. The time of the failure is not stored, but computed from the remaining TTL.
const failureTTL = 7 * 24 * time.Hour

// crashReason is shown as a job's failure reason if the worker reported no result. Such a failure leaves no stored reason. It is
// detected from the version of the job's key, which increases with each attempt.
const crashReason = "a worker has crashed, or could not store the result"

// failureKey returns the key that stores why the last attempt of a job has failed. It returns nil if the job has never been put back
// into its queue.
func (q *Queue) failureKey(entry string) []byte {
	if _, deliveries := queuekey.ParseEntry(entry); deliveries == 0 {
		return nil
	}
	return []byte(q.name + queuekey.Dead + entry + queuekey.Reason)
}

// keepFailure returns a put that saves the job's failure reason when the job moves to a new key. It returns nil if there is nothing to
// save. The parameter "next" is the last part of the new key. If no reason is given, for example because the worker was stopped, the
// previous reason is carried over.
func (j *Job) keepFailure(ctx context.Context, next, reason string) []kv.Op {
	put := kv.Op{Kind: kv.OpPut, Key: j.queue.failureKey(next), Value: shortReason(reason), TTL: failureTTL}
	earlier := j.queue.failureKey(j.entry)
	switch {
	case put.Key == nil:
		return nil
	case reason != "": // put already contains the new reason
	case j.abandoned:
		put.Value = []byte(crashReason)
	case earlier == nil:
		return nil
	default:
		res, err := j.queue.store.Range(ctx, kv.Range{Key: earlier})
		if err != nil || len(res.KVs) == 0 { // the job must move even without its earlier failure
			return nil
		}
		put.Value = res.KVs[0].Value
		put.TTL = max(timeLeft(&res.KVs[0], res.Header), time.Millisecond) // the remaining TTL encodes the time of the failure
	}
	return []kv.Op{put}
}

// timeLeft returns the remaining TTL of a key at the time of a read.
func timeLeft(k *kv.KeyValue, at kv.Header) time.Duration {
	return time.Duration(max(0, k.Expires-at.Time)) * time.Millisecond
}
