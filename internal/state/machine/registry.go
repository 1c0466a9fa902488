package machine

import (
	"cmp"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// This file records two things for the service registry of this member: whether a key of the
// registry was written, and which revisions were caused by an expiry. These records are not part of
// the replicated state, and no command reads them.

// PrefixWritten returns a channel that is closed when a command first puts a key that starts with
// [Options.Prefix]. A restored snapshot does not close the channel.
func (m *Machine) PrefixWritten() <-chan struct{} { return m.prefixWritten }

func (m *Machine) notePut(key []byte) {
	if m.unwrittenPrefix != "" && hasPrefix(key, m.unwrittenPrefix) {
		m.unwrittenPrefix = ""
		close(m.prefixWritten)
	}
}

// revisionRange is the inclusive range of revisions [first, last].
type revisionRange struct{ first, last kv.Revision }

// maxExpiries is the number of recent expire commands that [Machine.IsExpiry] always remembers. It
// can remember up to twice as many.
const maxExpiries = 1024

// noteExpiry records that the revisions in the range (before, current] come from the expiry of
// leases or keys. [Machine.IsExpiry] uses this record. The caller holds m.mu.
func (m *Machine) noteExpiry(before kv.Revision) {
	last := m.store.Revision()
	if last == before {
		return
	}
	if len(m.expiries) == 2*maxExpiries {
		m.expiries = slices.Delete(m.expiries, 0, maxExpiries)
	}
	m.expiries = append(m.expiries, revisionRange{first: before + 1, last: last})
}

// IsExpiry reports whether an expired lease or TTL caused the changes of a revision. It returns
// false for a revision that is old or came from a snapshot. IsExpiry is safe for concurrent use.
func (m *Machine) IsExpiry(rev kv.Revision) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	i, _ := slices.BinarySearchFunc(m.expiries, rev, func(r revisionRange, rev kv.Revision) int { return cmp.Compare(r.last, rev) })
	return i < len(m.expiries) && m.expiries[i].first <= rev
}
