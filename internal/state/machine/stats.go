package machine

import "github.com/concord-kv/concord/kv"

// Status returns the fields of the member's status that describe the replicated state.
func (m *Machine) Status() kv.Status {
	m.storeMu.RLock()
	stats := m.store.Stats()
	revision, compacted := m.store.Revision(), m.store.CompactRevision()
	m.storeMu.RUnlock()
	m.mu.Lock()
	applied := m.shared.published
	m.mu.Unlock()
	return kv.Status{
		Cluster:         m.config.Load().cluster,
		Applied:         applied.index,
		Revision:        revision,
		CompactRevision: compacted,
		Time:            applied.time,
		Hash:            uint64(applied.hash),
		Keys:            stats.Keys,
		LiveBytes:       stats.LiveBytes,
		HistoryBytes:    stats.HistoryBytes,
		MemoryBytes:     stats.MemoryBytes,
		ClusterLevel:    m.ClusterLevel(),
	}
}

// MemoryBytes returns the memory for keys, values and history. It is outside of the Go heap.
func (m *Machine) MemoryBytes() int64 {
	m.storeMu.RLock()
	defer m.storeMu.RUnlock()
	return m.store.Stats().MemoryBytes
}

// StateStats returns statistics of the key space.
func (m *Machine) StateStats() kv.StateStats {
	m.storeMu.RLock()
	s := m.store.Stats()
	m.storeMu.RUnlock()
	return kv.StateStats{
		Puts: uint64(s.Puts), Deletes: uint64(s.Deletes), Versions: s.Versions, Pinned: s.PinnedBytes,
		Keys: s.KeyBytes, Records: s.VersionBytes, Tree: s.TreeBytes, Hash: s.HashBytes, Index: s.IndexBytes,
	}
}

// LeaseStats returns the numbers of leases, of keys with a lease and of keys with a TTL.
func (m *Machine) LeaseStats() kv.LeaseStats {
	m.mu.Lock()
	defer m.mu.Unlock()
	l := m.shared.leases
	return kv.LeaseStats{Live: int64(l.Len()), Attached: int64(l.Attached()), TTLs: int64(l.TTLs())}
}

// WatcherCount returns the number of open watchers.
func (m *Machine) WatcherCount() int64 {
	m.storeMu.RLock()
	defer m.storeMu.RUnlock()
	return m.store.Hub().Watchers()
}
