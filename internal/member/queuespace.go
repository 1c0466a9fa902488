package member

import (
	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/kv"
)

// jobMemory reports whether a transaction of size bytes works on a job that exists. If so, it also
// returns how many bytes of memory the transaction needs.
func (n *Node) jobMemory(work queuekey.Work, size int64) (_ int64, ok bool) {
	if work.Job == nil {
		return work.Memory(size, 0)
	}
	view := n.machine.View()
	defer view.Close()
	res, err := view.Range(&kv.Range{Key: work.Job})
	if err != nil || len(res.KVs) == 0 {
		return 0, false
	}
	return work.Memory(size, int64(len(res.KVs[0].Value)))
}
