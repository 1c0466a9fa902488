package replica

import "testing"

func TestLastTime(t *testing.T) {
	log := newMemLog()
	err := log.Append(Batch{State: HardState{Term: 2}, Entries: []Entry{
		{Index: 1, Term: 1, Data: appendPayloadHeader(nil, 10, 0)},
		{Index: 2, Term: 1, Data: appendPayloadHeader(nil, 20, 1000)},
		{Index: 3, Term: 2}, // the first entry of a leader has no time
	}})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		from SnapshotMeta
		last uint64
		want int64
	}{
		{SnapshotMeta{}, 0, 0},
		{SnapshotMeta{}, 1, 10},
		{SnapshotMeta{}, 3, 20},
		{SnapshotMeta{Index: 2, Time: 25}, 3, 25},
		{SnapshotMeta{Index: 9, Time: 90}, 9, 90},
	} {
		if got, err := LastTime(log, c.from, c.last); got != c.want || err != nil {
			t.Errorf("entries %d to %d: got time %d, %v; want %d", c.from.Index+1, c.last, got, err, c.want)
		}
	}
}
