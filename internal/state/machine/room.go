package machine

import (
	"github.com/concord-kv/concord/internal/sys/resources"
	"github.com/concord-kv/concord/kv"
)

// roomInterval sets how often the state machine checks its memory usage: each time it has applied
// this many bytes of commands.
const roomInterval = 4 << 20

// memoryCheck is the state of [Machine.makeRoom].
type memoryCheck struct {
	unchecked int         // size of the commands since the last comparison
	awaited   kv.Revision // the last compacted revision for which the machine has waited until old views are closed
}

// makeRoom frees compacted key versions if memory is nearly full. A follower that is catching up
// cannot refuse writes, and could otherwise fill its memory faster than the regular cleanup frees
// it.
func (m *Machine) makeRoom(commands [][]byte) {
	for _, command := range commands {
		m.room.unchecked += len(command)
	}
	limit := m.options.MemoryLimit
	if m.room.unchecked < roomInterval || limit <= 0 {
		return
	}
	m.room.unchecked = 0
	// cleanUp frees compacted key versions until memory usage is at most 7/8 of the limit, or
	// nothing more can be freed. It returns false if it has to wait for readers that still use
	// these versions.
	cleanUp := func() bool {
		for m.store.Stats().MemoryBytes > resources.Budget(limit).Full() {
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
