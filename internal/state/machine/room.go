package machine

import (
	"github.com/concord-kv/concord/kv"
)

// roomInterval is the size of the commands after which the machine compares its memory with the limit.
const roomInterval = 4 << 20

// room is the state of [Machine.makeRoom].
type room struct {
	unchecked int
	awaited   kv.Revision // the last compaction for whose readers the machine has waited
}

// makeRoom frees compacted versions before a full member applies more data. The leader refuses writes until its own cleanup
// has made room. A member that catches up cannot refuse entries, and would apply them faster than Maintain cleans up.
func (m *Machine) makeRoom(commands [][]byte) {
	for _, command := range commands {
		m.room.unchecked += len(command)
	}
	limit := m.options.MemoryLimit
	if m.room.unchecked < roomInterval || limit <= 0 {
		return
	}
	m.room.unchecked = 0
	cleaned := func() bool {
		for m.store.Stats().MemoryBytes > limit-limit/8 {
			if !m.Maintain() {
				return !m.store.AwaitsViews()
			}
		}
		return true
	}
	if compacted := m.store.CompactRevision(); !cleaned() && m.room.awaited != compacted {
		m.room.awaited = compacted
		if m.feed != nil {
			m.feed.Shed(0)
		}
		m.options.Await(cleaned)
	}
}
