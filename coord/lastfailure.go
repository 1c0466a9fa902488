package coord

import (
	"context"
	"time"

	"github.com/concord-kv/concord/internal/keys/clusterclock"
	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/kv"
)

// failureTTL is the TTL of the key that stores why a job last failed. The remaining TTL shows
// when the job failed, so stored keys and programs of 0.8.0 depend on this value.
const failureTTL = 7 * 24 * time.Hour

// crashReason is the failure reason shown if a worker took a job but never reported a result.
const crashReason = "a worker has crashed, or could not store the result"

// failureKey returns the key that stores why the last attempt of a job has failed. It returns nil
// if the job has never been put back into its queue.
func (q *Queue) failureKey(entry string) []byte {
	if _, deliveries := queuekey.ParseEntry(entry); deliveries == 0 {
		return nil
	}
	return []byte(q.name + queuekey.Dead + entry + queuekey.Reason)
}

// keepFailure returns a put that saves why the job has failed, or nil. Call it whenever a job moves
// to a new key. The argument "next" is the last part of the new key.
func (j *Job) keepFailure(ctx context.Context, next, reason string) []kv.Op {
	put := kv.Op{Kind: kv.OpPut, Key: j.queue.failureKey(next), Value: shortReason(reason), TTL: failureTTL}
	earlier := j.queue.failureKey(j.entry)
	switch {
	case put.Key == nil:
		return nil
	case reason != "": // put already contains the new reason
	case j.abandoned:
		// A worker that has crashed could not report a reason.
		put.Value = []byte(crashReason)
	case earlier == nil:
		return nil
	default:
		// There is no new failure, so carry over the reason of the previous one.
		sent := time.Now()
		res, err := j.queue.store.Range(ctx, kv.Range{Key: earlier})
		if err != nil || len(res.KVs) == 0 { // the job must move even without its earlier failure
			return nil
		}
		put.Value = res.KVs[0].Value
		clock := clusterclock.Reading{Cluster: res.Time, Local: sent}
		clock.SetExpiry(&put, res.KVs[0].Expires) // the expiry time encodes the time of the failure
	}
	return []kv.Op{put}
}

// timeLeft returns the remaining TTL of a key at the time of a read.
func timeLeft(k *kv.KeyValue, at kv.Header) time.Duration {
	return time.Duration(max(0, k.Expires-at.Time)) * time.Millisecond
}
