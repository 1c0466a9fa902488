package member

import (
	"bytes"

	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/kv"
)

// In addition to the job, its claim or move may contain jobOverhead bytes for the worker and the reason of a failure, and
// jobKeyCopies keys of the length of its claim.
const jobOverhead, jobKeyCopies = 4 << 10, 16

// jobMemory reports whether t claims, delays or moves an existing job of a coord.Queue, and returns the memory that t needs until
// the next compaction. A full member accepts such transactions, because a worker cannot delete a job without them.
func (n *Node) jobMemory(t *kv.Txn, size int64) (_ int64, ok bool) {
	if len(t.Compare) == 0 || !bytes.Contains(t.Compare[0].Key, []byte(queuekey.Claims)) || hasPut(&kv.Txn{Success: t.Failure}) {
		return 0, false
	}
	overhead := jobOverhead + jobKeyCopies*int64(len(t.Compare[0].Key))
	if replacesClaim(t) {
		return overhead, size <= overhead
	}
	for i := range t.Success {
		op := &t.Success[i]
		moves := op.Kind == kv.OpDelete && op.End == nil
		if !moves && !op.IgnoreValue || !bytes.Contains(op.Key, []byte(queuekey.Jobs)) {
			continue
		}
		view := n.machine.View()
		res, err := view.Range(&kv.Range{Key: op.Key})
		view.Close()
		if err != nil || len(res.KVs) == 0 {
			return 0, false
		}
		job := int64(len(res.KVs[0].Value))
		return job + overhead, size <= overhead || moves && size <= job+overhead
	}
	return 0, false
}

// replacesClaim reports whether t only writes the key of its first condition, and only if that key exists.
func replacesClaim(t *kv.Txn) bool {
	held := &t.Compare[0]
	exists := held.Target == kv.CompareCreate && held.Relation == kv.Equal && held.Number > 0
	return exists && len(t.Success) == 1 && t.Success[0].Kind == kv.OpPut && bytes.Equal(t.Success[0].Key, held.Key)
}
