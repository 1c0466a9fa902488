package coord

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/kv"
)

// QueueInfo contains the number of jobs of a queue in each [JobState].
type QueueInfo struct {
	Name    string `json:"name"`
	Waiting int64  `json:"waiting"`
	Running int64  `json:"running"`
	Delayed int64  `json:"delayed"`
	Dead    int64  `json:"dead"`
	// Failed counts the jobs that have failed at least once, and are now waiting, running or
	// delayed.
	Failed int64 `json:"failed,omitempty" doc:"The waiting, running and delayed jobs of which an earlier attempt has failed."`
	// IdleWorkers counts the workers that wait for a job, except those that use HTTP.
	IdleWorkers int64 `json:"idle_workers,omitempty" doc:"The workers that wait for a job, except those that use HTTP."`
	// WaitingSince is [JobInfo.Since] of the oldest waiting job, or zero.
	WaitingSince time.Time `json:"waiting_since,omitzero" doc:"The time since which the oldest waiting job is available."`
	// DeadSince is the failure time ([JobInfo.Failed]) of the oldest permanently failed job (dead
	// letter). It is zero if there is no such job.
	DeadSince time.Time `json:"dead_since,omitzero" doc:"The time of the oldest dead letter."`
}

// ListQueues returns the queues under a key prefix, sorted by name. It omits queues that have
// neither jobs nor dead letters. Only keys in the format of [Queue.Add] count as jobs; see
// [OnlyAddedJobs]. ListQueues reads all keys with the prefix, but not their values.
func ListQueues(ctx context.Context, s kv.KV, prefix string) ([]QueueInfo, error) {
	c := jobCounter{queues: map[string]QueueInfo{}, claims: map[string]kv.LeaseID{}}
	r := pager.Prefix(prefix)
	r.KeysOnly = true
	for page, err := range pager.Pages(ctx, s, r) {
		if err != nil {
			return nil, err
		}
		for i := range page.KVs {
			c.add(&page.KVs[i])
		}
	}
	return slices.SortedFunc(maps.Values(c.queues), func(a, b QueueInfo) int { return cmp.Compare(a.Name, b.Name) }), nil
}

// jobCounter counts the jobs in work queues, given their keys. The keys must be added in ascending
// order, so that it sees a queue's job locks ("/claims/") first, then its jobs ("/jobs/"), and then
// its idle workers ("/waiting").
type jobCounter struct {
	queues map[string]QueueInfo
	claims map[string]kv.LeaseID // by key
}

func (c *jobCounter) add(k *kv.KeyValue) {
	if lock, isLock := lockOf(k); isLock {
		c.addIdleWorker(lock)
		return
	}
	key := string(k.Key)
	// Queue keys have the form NAME/KIND/ENTRY, for example mail/jobs/ENTRY. Find the last two
	// slashes.
	end := strings.LastIndexByte(key, '/')
	start := strings.LastIndexByte(key[:max(end, 0)], '/')
	if start < 1 || !queuekey.IsEntry(key[end+1:]) {
		return
	}
	name, kind, entry := key[:start], key[start:end+1], key[end+1:]
	q := c.queues[name]
	_, deliveries := queuekey.ParseEntry(entry)
	attempts := deliveries + k.Version - 1
	lease, claimed := c.claims[name+queuekey.Claims+entry]
	switch {
	case kind == queuekey.Claims:
		c.claims[key] = k.Lease
		return
	case kind == queuekey.Dead:
		q.Dead++
		q.DeadSince = cmp.Or(q.DeadSince, queuekey.TimeOf(entry))
	case kind != queuekey.Jobs:
		return
	case !claimed:
		q.Waiting++
		q.WaitingSince = cmp.Or(q.WaitingSince, queuekey.TimeOf(entry))
	case lease != 0:
		q.Running++
		attempts-- // the current attempt has not failed
	default:
		q.Delayed++
	}
	if kind == queuekey.Jobs && attempts > 0 {
		q.Failed++
	}
	q.Name = name
	c.queues[name] = q
}

func (c *jobCounter) addIdleWorker(lock string) {
	name, idle := strings.CutSuffix(lock, queuekey.Waiting)
	if q, known := c.queues[name]; idle && known {
		q.IdleWorkers++
		c.queues[name] = q
	}
}
