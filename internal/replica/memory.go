package replica

import "fmt"

// SetMemory reports a new measurement.
func (r *Replica) SetMemory(m Memory) {
	r.memoryLimit.Store(m.Limit)
	r.inbox.put(Input{Kind: InputMemory, Memory: &m})
}

// checkSnapshotSize returns an error if a snapshot from the leader needs more memory than this member's limit, because the member could
// not restart with it. There is one exception: the member has already stopped applying entries for lack of memory, and too few other
// voters have space for more data to form a majority. The cluster then needs this member, so the snapshot is accepted.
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

// HasRoomWithout reports whether this member knows that a majority of the voters, not counting the member id, has the memory and disk
// space for more data.
func (r *Replica) HasRoomWithout(id uint64) bool { return r.state.Load().hasRoomWithout(id) }
