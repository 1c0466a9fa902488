package core

import (
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
)

// LastTime returns the latest timestamp in the snapshot and in the log up to the given index. It
// uses only the snapshot's Index and Time.
func LastTime(log LogReader, from SnapshotInfo, last uint64) (int64, error) {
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
