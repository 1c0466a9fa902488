package doctor

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/kv"
)

const (
	sampleTime                           = 3 * time.Second
	maxSampled, maxListed, maxSampledKey = 4096, 30, 1024
)

// Sampler counts how often clients use each key. It counts only while an administrator's request
// for such a sample is running.
type Sampler struct {
	active atomic.Pointer[sample]
}

type sample struct {
	done chan struct{}
	mu   sync.Mutex
	uses map[kv.KeyUse]usage
}

type usage struct{ requests, bytes int64 }

// SampleRange counts a read.
func (s *Sampler) SampleRange(ctx context.Context, r *kv.Range, result []kv.KeyValue) {
	if active := s.active.Load(); active != nil {
		bytes := 0
		for i := range result {
			bytes += len(result[i].Value)
		}
		active.add(ctx, kv.OpRange, r.Key, r.End, bytes)
	}
}

// SampleTxn counts the keys that t has used, if key usage is being sampled. These are the keys in
// its comparisons and in its executed branch. res is nil if t returned an error.
func (s *Sampler) SampleTxn(ctx context.Context, t *kv.Txn, res *kv.TxnResult) {
	active := s.active.Load()
	if active == nil {
		return
	}
	for i := range t.Compare {
		active.add(ctx, kv.OpRange, t.Compare[i].Key, t.Compare[i].End, 0)
	}
	ops := t.Success
	if res == nil && len(t.Compare) > 0 {
		return
	}
	if res != nil && !res.Succeeded {
		ops = t.Failure
	}
	for i := range ops {
		var result kv.OpResult
		if res != nil && i < len(res.Ops) {
			result = res.Ops[i]
		}
		switch op := &ops[i]; op.Kind {
		case kv.OpRange:
			s.SampleRange(ctx, op.Range, cmp.Or(result.Range, new(kv.RangeResult)).KVs)
		case kv.OpTxn:
			s.SampleTxn(ctx, op.Txn, result.Txn)
		default:
			active.add(ctx, op.Kind, op.Key, nil, len(op.Value))
		}
	}
}

func (s *sample) add(ctx context.Context, kind kv.OpKind, key, end []byte, bytes int) {
	use := kv.KeyUse{Operation: cmp.Or(map[kv.OpKind]string{kv.OpRange: "get", kv.OpDelete: "delete"}[kind], "put")}
	use.Caller, use.Address = events.ClientOf(ctx)
	if use.Caller == "" {
		return
	}
	if len(end) > 0 {
		use.Operation = "list"
	}
	if len(key) <= maxSampledKey { // a longer key is omitted, because the permission to read it cannot be checked on a shortened key
		use.Key = strconv.Quote(string(key))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for least := int64(1); len(s.uses) >= maxSampled; least *= 2 {
		maps.DeleteFunc(s.uses, func(_ kv.KeyUse, u usage) bool { return u.requests <= least })
	}
	u := s.uses[use]
	u.requests++
	u.bytes += int64(bytes)
	s.uses[use] = u
}

// sample measures for a short time how often clients access each key, and returns the most used
// keys. Concurrent calls share one measurement.
func (s *Sampler) sample() (uses []kv.KeyUse) {
	active := s.active.Load()
	for active == nil {
		own := &sample{done: make(chan struct{}), uses: map[kv.KeyUse]usage{}}
		started := s.active.CompareAndSwap(nil, own)
		if started {
			time.AfterFunc(sampleTime, func() {
				s.active.Store(nil)
				close(own.done)
			})
		}
		active = s.active.Load()
	}
	<-active.done
	active.mu.Lock()
	defer active.mu.Unlock()
	for use, n := range active.uses { // mostUsed sorts them
		use.Requests = n.requests
		use.Bytes = n.bytes
		uses = append(uses, use)
	}
	return mostUsed(uses)
}

// mostUsed adds up the usage per key, operation and client, and returns the highest totals. They
// are ranked by the number of requests, and each 4 KiB of data counts as one more request.
func mostUsed(all []kv.KeyUse) []kv.KeyUse {
	sums := map[kv.KeyUse]kv.KeyUse{}
	for _, use := range all {
		id := use
		id.Requests = 0
		id.Bytes = 0
		use.Requests = use.Requests + sums[id].Requests
		use.Bytes = use.Bytes + sums[id].Bytes
		sums[id] = use
	}
	all = slices.SortedFunc(maps.Values(sums), func(a, b kv.KeyUse) int {
		return cmp.Or(cmp.Compare(b.Requests+b.Bytes>>12, a.Requests+a.Bytes>>12), cmp.Compare(a.Key, b.Key))
	})
	return all[:min(len(all), maxListed)]
}
