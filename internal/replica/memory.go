package replica

import "fmt"

// SetMemory reports a new measurement.
func (r *Replica) SetMemory(m Memory) {
	r.memoryLimit.Store(m.Limit)
	r.inbox.put(Input{Kind: InputMemory, Memory: &m})
}

// checkSnapshotSize refuses a snapshot with which this member could not start, unless the majority may need the member.
func (r *Replica) checkSnapshotSize(announced SnapshotInfo) error {
	s := r.state.Load()
	limit := r.memoryLimit.Load()
	size := announced.neededMemory()
	fits := limit == 0 || size <= limit
	isNeeded := s.Paused && !s.OthersHaveRoom
	if fits || isNeeded {
		return nil
	}
	r.inbox.put(Input{Kind: InputSnapshotRefused, Snapshot: announced})
	return fmt.Errorf("replica: the snapshot needs %d MiB of memory, but the limit is %d MiB", size>>20, limit>>20)
}

// Paused returns [State.Paused].
func (r *Replica) Paused() bool { return r.state.Load().Paused }

// HasRoomWithout reports whether this member knows a majority of the voters that has room for more data without member id.
func (r *Replica) HasRoomWithout(id uint64) bool { return r.state.Load().hasRoomWithout(id) }
