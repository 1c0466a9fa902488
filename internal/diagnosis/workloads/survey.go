package workloads

import (
	"context"
	"strings"

	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
)

// survey is a store that takes notes on the names that are read through it. All checks thereby
// share the scan that lists the queues.
type survey struct {
	kv.KV
	jobs      map[string]notableJobs // by queue
	rewritten []kv.KeyValue          // service instances
}

func (s *survey) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	page, err := s.KV.Range(ctx, r)
	for _, k := range page.KVs {
		key := string(k.Key)
		if queue, kind, entry := splitJobKey(key); queuekey.IsEntry(entry) {
			jobs := s.jobs[queue]
			jobs.add(kind, entry, &k)
			s.jobs[queue] = jobs
		} else if kind, _ := servicekey.Parse(key); kind == servicekey.Instance && k.Version > 1 {
			s.rewritten = append(s.rewritten, k.Clone())
		}
	}
	return page, err
}

func splitJobKey(key string) (queue, kind, entry string) {
	end := strings.LastIndexByte(key, '/')
	start := max(0, strings.LastIndexByte(key[:max(end, 0)], '/'))
	return key[:start], key[start : end+1], key[end+1:]
}
