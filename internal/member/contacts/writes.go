package contacts

import (
	"slices"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/wal"
)

// Log is the Raft log of a member. Its methods are called while other goroutines change it.
type Log interface {
	LastIndex() uint64
	Entries(lo, hi uint64, maxBytes int64) ([]wal.Entry, error)
}

const readBytes = 1 << 20

// HasWrites reports whether log may contain a write of a client that the recovered member did not have. Entries that
// are not committed here count too, because the leader may have acknowledged them. So do entries that the log no
// longer contains.
func HasWrites(log Log, r memberfile.Recovery) bool {
	for next, last := r.Commit+1, log.LastIndex(); next <= last; {
		entries, err := log.Entries(next, last+1, readBytes)
		if err != nil {
			return true
		}
		for _, e := range entries {
			if e.Index <= r.Index && e.Term == r.Term {
				continue // both members have received it from the same leader
			}
			if commands, err := replica.Commands(e); err != nil || slices.ContainsFunc(commands, machine.IsClientWrite) {
				return true
			}
		}
		next += uint64(len(entries))
	}
	return false
}
