package coord

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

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
}

// ListQueues returns the queues that have jobs or dead letters and whose keys start with prefix, sorted by name. It counts
// jobs as with [OnlyAddedJobs], and reads all keys with the prefix, without their values.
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

// jobCounter needs the keys in ascending order, in which each claim precedes its job.
type jobCounter struct {
	queues map[string]QueueInfo
	claims map[string]kv.LeaseID // by key
}

func (c *jobCounter) add(k *kv.KeyValue) {
	key := string(k.Key)
	end := strings.LastIndexByte(key, '/')
	start := strings.LastIndexByte(key[:max(end, 0)], '/')
	if start < 1 || !queuekey.IsEntry(key[end+1:]) {
		return
	}
	name, kind, entry := key[:start], key[start:end+1], key[end+1:]
	q := c.queues[name]
	switch lease, claimed := c.claims[name+queuekey.Claims+entry]; {
	case kind == queuekey.Claims:
		c.claims[key] = k.Lease
		return
	case kind == queuekey.Dead:
		q.Dead++
	case kind != queuekey.Jobs:
		return
	case !claimed:
		q.Waiting++
	case lease != 0:
		q.Running++
	default:
		q.Delayed++
	}
	q.Name = name
	c.queues[name] = q
}
