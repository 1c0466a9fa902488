package core

import (
	"testing"

	"github.com/concord-kv/concord/internal/storage/raftlog"
	"github.com/concord-kv/concord/test/harness/fakereplica"
)

func TestLastTime(t *testing.T) {
	log := fakereplica.NewLog()
	err := log.Append(raftlog.Batch{State: raftlog.HardState{Term: 2}, Entries: []raftlog.Entry{
		{Index: 1, Term: 1, Data: appendPayloadHeader(nil, 10, 0)},
		{Index: 2, Term: 1, Data: appendPayloadHeader(nil, 20, 1000)},
		{Index: 3, Term: 2}, // the first entry of a leader has no time
	}})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		from SnapshotInfo
		last uint64
		want int64
	}{
		{SnapshotInfo{}, 0, 0},
		{SnapshotInfo{}, 1, 10},
		{SnapshotInfo{}, 3, 20},
		{SnapshotInfo{Index: 2, Time: 25}, 3, 25},
		{SnapshotInfo{Index: 9, Time: 90}, 9, 90},
	} {
		if got, err := LastTime(log, c.from, c.last); got != c.want || err != nil {
			t.Errorf("entries %d to %d: got time %d, %v; want %d", c.from.Index+1, c.last, got, err, c.want)
		}
	}
}
