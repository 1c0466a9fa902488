package machine

import "github.com/concord-kv/concord/kv"

// hashHistory contains the state hashes after recent entries, so that members can
// compare their states at the same index. It has the hashes of the last hashSlots
// entries, and those of older entries whose index is a multiple of hashSampleInterval.
type hashHistory struct {
	recent, sampled [hashSlots]entryHash
}

type entryHash struct {
	index kv.Index
	hash  runningHash
}

const (
	hashSlots          = 256
	hashSampleInterval = 256
)

func (h *hashHistory) record(index kv.Index, hash runningHash) {
	h.recent[index%hashSlots] = entryHash{index: index, hash: hash}
	if index%hashSampleInterval == 0 {
		h.sampled[index/hashSampleInterval%hashSlots] = entryHash{index: index, hash: hash}
	}
}

func (h *hashHistory) at(index kv.Index) (hash runningHash, ok bool) {
	e := h.recent[index%hashSlots]
	if e.index != index && index%hashSampleInterval == 0 {
		e = h.sampled[index/hashSampleInterval%hashSlots]
	}
	return e.hash, e.index == index && index > 0
}

// HashAt returns the state hash after the entry with this index. It is available for the last 256
// entries, and for every 256th of the last 65,536 entries. Otherwise ok is false.
func (m *Machine) HashAt(index kv.Index) (hash uint64, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	h, ok := m.shared.hashes.at(index)
	return uint64(h), ok
}
