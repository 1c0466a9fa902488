package member

import (
	"bytes"

	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/kv"
)

// Workers must be able to empty a queue even if the member is at its memory limit. So the member
// still accepts transactions that claim or move a job. These constants limit what such a
// transaction may contain besides the job itself.
const (
	// jobOverhead is the number of bytes that a transaction may add to a queue job, to store the
	// worker's name and why the job has failed.
	jobOverhead = 4 << 10
	// jobKeyCopies allows for the keys in a queue worker's transaction: their total size is
	// estimated as this many copies of the key that locks the job.
	jobKeyCopies = 16
)

// jobMemory reports whether the transaction claims, delays or moves an existing job of a
// coord.Queue. If so, it also returns how many bytes of memory the transaction needs.
func (n *Node) jobMemory(t *kv.Txn, size int64) (_ int64, ok bool) {
	comparesClaim := len(t.Compare) > 0 && bytes.Contains(t.Compare[0].Key, []byte(queuekey.Claims))
	if !comparesClaim || hasPut(&kv.Txn{Success: t.Failure}) {
		return 0, false
	}
	overhead := jobOverhead + jobKeyCopies*int64(len(t.Compare[0].Key))
	if replacesClaim(t) {
		return overhead, size <= overhead
	}
	for i := range t.Success {
		op := &t.Success[i]
		moves := op.Kind == kv.OpDelete && op.End == nil
		movesOrKeepsValue := moves || op.IgnoreValue
		if !movesOrKeepsValue || !bytes.Contains(op.Key, []byte(queuekey.Jobs)) {
			continue
		}
		view := n.machine.View()
		res, err := view.Range(&kv.Range{Key: op.Key})
		view.Close()
		if err != nil || len(res.KVs) == 0 {
			return 0, false
		}
		job := int64(len(res.KVs[0].Value))
		maxSize := overhead
		if moves { // the transaction contains a copy of the job
			maxSize += job
		}
		return job + overhead, size <= maxSize
	}
	return 0, false
}

// replacesClaim reports whether t only overwrites an existing claim. A claim is the key with which
// a worker locks a queue job.
func replacesClaim(t *kv.Txn) bool {
	held := &t.Compare[0]
	exists := held.Target == kv.CompareCreate && held.Relation == kv.Equal && held.Number > 0
	isSinglePut := len(t.Success) == 1 && t.Success[0].Kind == kv.OpPut
	return exists && isSinglePut && bytes.Equal(t.Success[0].Key, held.Key)
}
