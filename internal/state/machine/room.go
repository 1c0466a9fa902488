package machine

import (
	"github.com/concord-kv/concord/kv"
)

// roomInterval is the total size of commands, in bytes, after which the machine compares its memory with the limit again.
const roomInterval = 4 << 20

// memoryCheck is the state of [Machine.makeRoom].
type memoryCheck struct {
	unchecked int         // size of the commands since the last comparison
	awaited   kv.Revision // the last compacted revision for which the machine has waited until old views are closed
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
	// cleanUp frees compacted versions until there is room. It returns false if open views prevent further progress.
	cleanUp := func() bool {
		for m.store.Stats().MemoryBytes > limit-limit/8 {
			if !m.Maintain() {
				return !m.store.AwaitsViews()
			}
		}
		return true
	}
	compacted := m.store.CompactRevision()
	if cleanUp() {
		return
	}
	if m.room.awaited == compacted { // wait only once per compaction
		return
	}
	m.room.awaited = compacted
	if m.feed != nil {
		m.feed.Shed(0) // closes the views that the journal's waiting events hold
	}
	m.options.Await(cleanUp)
}
