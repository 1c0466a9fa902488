package replica

import (
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
)

// LastTime returns the cluster time at the log index last, without applying entries. It searches the log backwards for an entry that
// has a time. If no entry after the snapshot index from.Index has one, it returns from.Time. No other field of from is used.
func LastTime(log LogReader, from SnapshotMeta, last uint64) (int64, error) {
	for i := last; i > from.Index; i-- {
		entries, err := log.Entries(i, i+1, 0)
		if err != nil {
			return 0, fmt.Errorf("read entry %d: %w", i, err)
		}
		e := entries[0]
		if time, ok := entryTime(&raftpb.Entry{Type: raftpb.EntryType(e.Type).Enum(), Data: e.Data}); ok {
			return max(time, from.Time), nil
		}
	}
	return from.Time, nil
}
