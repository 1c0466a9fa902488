package core

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/test/harness/fakereplica"
)

// firstEntryTask returns a task with entry 1 of term 1.
func firstEntryTask(kind raftpb.EntryType, data []byte) Task {
	return Task{Entries: []*raftpb.Entry{{Index: new(uint64(1)), Term: new(uint64(1)), Type: kind.Enum(), Data: data}}}
}

func firstChangeTask(t *testing.T, context []byte) Task {
	t.Helper()
	data, err := proto.Marshal(&raftpb.ConfChangeV2{Context: context})
	if err != nil {
		t.Fatal(err)
	}
	return firstEntryTask(raftpb.EntryConfChangeV2, data)
}

// Each process numbers its proposals from 1, so a caller could get the result of another one.
func TestOnlyProposingProcessGetsResults(t *testing.T) {
	t.Parallel()
	const origin, incarnation = 1, 2
	group := encodedGroup{origin: origin, incarnation: incarnation, seq: 7, count: 1, data: []byte{1, 'x'}}
	change := encodedChange{origin: origin, incarnation: incarnation, id: 7, context: []byte("x")}
	tasks := []Task{
		firstEntryTask(raftpb.EntryNormal, appendGroup(appendPayloadHeader(nil, 0, 0), group)),
		firstChangeTask(t, appendChange(nil, change)),
	}
	for name, test := range map[string]struct {
		id, incarnation uint64
		want            []any
	}{
		"proposing process": {origin, incarnation, []any{"x"}},
		"later process":     {origin, incarnation + 1, nil},
		"other member":      {origin + 1, incarnation, nil},
	} {
		for _, task := range tasks {
			var got []any
			a := NewApplier(fakereplica.NewMachine(), test.id, test.incarnation, SnapshotInfo{})
			done, err := a.Apply(task, func(r Result) { got = append(got, r.Values...) })
			if err != nil || !slices.Equal(got, test.want) || len(done.Groups)+len(done.Changes) != len(test.want) {
				t.Errorf("%s, %v: got the results %v and %+v (%v), want %v", name, task.Entries[0].GetType(), got, done, err, test.want)
			}
		}
	}
}

func TestRejectedChangeHasNoEffect(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		context []byte
		invalid bool
	}{
		"invalid change":              {appendChange(nil, encodedChange{context: []byte("x")}), true},
		"invalid end of joint change": {nil, true},
		"rejected by the machine":     {appendChange(nil, encodedChange{context: []byte("reject")}), false},
	} {
		m, task := fakereplica.NewMachine(), firstChangeTask(t, test.context)
		task.RejectChange = test.invalid
		done, err := NewApplier(m, 1, 2, SnapshotInfo{}).Apply(task, nil)
		if err != nil || done.ConfChanged || len(m.State.Members) != 0 || m.State.Index != 1 {
			t.Errorf("%s: got %+v (%v) and the state %+v, want entry 1 without a change", name, done, err, m.State)
		}
	}
}

func TestEntryOfEarlierTermIsNotApplied(t *testing.T) {
	t.Parallel()
	a := NewApplier(fakereplica.NewMachine(), 1, 2, SnapshotInfo{Term: 2})
	if _, err := a.Apply(firstEntryTask(raftpb.EntryNormal, nil), nil); err == nil {
		t.Error("an entry of term 1 was applied after term 2")
	}
}
