package replica

import (
	"fmt"

	"github.com/concord-kv/concord/internal/replica/core"
)

// SetMemory reports a new measurement.
func (r *Replica) SetMemory(m Memory) {
	r.memoryLimit.Store(m.Limit)
	r.inbox.put(core.Input{Kind: core.InputMemory, Memory: &m})
}

// checkSnapshotSize rejects a snapshot from the leader that exceeds this member's memory limit. The
// member could not restart from so large a snapshot.
func (r *Replica) checkSnapshotSize(announced SnapshotInfo) error {
	limit := r.memoryLimit.Load()
	size := announced.NeededMemory()
	if limit == 0 || size <= limit {
		return nil
	}
	r.inbox.put(core.Input{Kind: core.InputSnapshotRefused, Snapshot: announced})
	return fmt.Errorf("replica: the snapshot needs %d MiB of memory, but the limit is %d MiB", size>>20, limit>>20)
}

// Paused returns [State.Paused].
func (r *Replica) Paused() bool { return r.state.Load().Paused }

// HasRoomWithout reports whether a quorum of voters is known to have free memory and disk space.
// The given member is not counted.
func (r *Replica) HasRoomWithout(id uint64) bool { return r.state.Load().HasRoomWithout(id) }
