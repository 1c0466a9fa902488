package core

import (
	"bytes"
	"slices"
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/storage/raftlog"
	"github.com/concord-kv/concord/test/harness/fakereplica"
)

// FuzzPayload checks that decoded data has the same encoding, and that invalid data
// causes an error, not a panic or a large allocation.
func FuzzPayload(f *testing.F) {
	g := Group{Seq: 7}
	g.Add([]byte("one"))
	g.Add(nil)
	payload := appendGroup(appendPayloadHeader(nil, 5, 0), encodedGroup{1, 2, g.Seq, g.Count, g.Data})
	f.Add(payload)
	f.Add(appendGroup(payload, encodedGroup{3, 4, 300, g.Count, g.Data}))
	f.Add(appendChange(nil, encodedChange{9, 1700000000000, 1, 2, 3, []byte("context")}))
	f.Fuzz(func(t *testing.T, data []byte) {
		_, _ = parseChange(data)
		time, wall, rest, err := payloadTime(data)
		if err != nil {
			return
		}
		encoded := appendPayloadHeader(nil, time, wall)
		for len(rest) > 0 {
			var g encodedGroup
			if g, rest, err = parseGroup(rest); err != nil {
				return
			}
			commands, err := appendCommands(nil, g)
			if err != nil {
				return
			}
			if len(commands) != g.count {
				t.Fatalf("decoded %d commands, want %d", len(commands), g.count)
			}
			if err := checkGroup(g, len(data)); err != nil {
				t.Fatalf("the leader rejects a valid group: %v", err)
			}
			encoded = appendGroup(encoded, g)
		}
		// Uvarints can have a longer encoding.
		if len(encoded) == len(data) && !bytes.Equal(encoded, data) {
			t.Fatalf("%x is encoded as %x", data, encoded)
		}
	})
}

// applyEntry applies an entry with the given index and data to a new machine.
func applyEntry(index uint64, data []byte) error {
	a := NewApplier(fakereplica.NewMachine(), 1, 2, SnapshotInfo{})
	e := &raftpb.Entry{Index: new(index), Term: new(uint64(1)), Type: raftpb.EntryNormal.Enum(), Data: data}
	_, err := a.Apply(Task{Entries: []*raftpb.Entry{e}}, func(Result) {})
	return err
}

func TestInvalidEntries(t *testing.T) {
	t.Parallel()
	g := Group{Seq: 1}
	g.Add([]byte("command"))
	valid := encodedGroup{1, 2, 1, g.Count, g.Data}
	entry := appendGroup(appendPayloadHeader(nil, 5, 0), valid)
	if err := applyEntry(1, entry); err != nil {
		t.Errorf("valid entry: %v", err)
	}
	if err := applyEntry(2, entry); err == nil {
		t.Error("entry 2 was applied without entry 1")
	}
	for name, data := range map[string][]byte{
		"unknown version":  append([]byte{9}, entry[1:]...),
		"truncated header": entry[:4],
		"truncated group":  entry[:30],
		"trailing byte":    append(slices.Clone(entry), 0),
		"wrong count":      appendGroup(appendPayloadHeader(nil, 5, 0), encodedGroup{1, 2, 1, 2, g.Data}),
		"negative time":    appendGroup(appendPayloadHeader(nil, -5, 0), valid),
	} {
		if err := applyEntry(1, data); err == nil {
			t.Errorf("%s: the entry was applied", name)
		}
	}
}

// The cluster time never decreases, although the time in an entry can be earlier.
func TestClusterTimeOfEntries(t *testing.T) {
	t.Parallel()
	m := fakereplica.NewMachine()
	a := NewApplier(m, 1, 2, SnapshotInfo{})
	g := Group{}
	g.Add([]byte("x"))
	for i, test := range []struct{ time, want int64 }{{5, 5}, {9, 9}, {7, 9}} {
		data := appendGroup(appendPayloadHeader(nil, test.time, 0), encodedGroup{3, 4, uint64(i + 1), 1, g.Data})
		e := &raftpb.Entry{Index: new(uint64(i + 1)), Term: new(uint64(1)), Type: raftpb.EntryNormal.Enum(), Data: data}
		if _, err := a.Apply(Task{Entries: []*raftpb.Entry{e}}, nil); err != nil {
			t.Fatal(err)
		}
		if m.State.Now != test.want {
			t.Errorf("entry with time %d: the machine received %d, want %d", test.time, m.State.Now, test.want)
		}
		if got := a.Snapshot().Time; got != test.want {
			t.Errorf("entry with time %d: a snapshot has the time %d, want %d", test.time, got, test.want)
		}
	}
}

// storageTest writes the same entries to a log and to the raftStorage in front of it.
type storageTest struct {
	t   *testing.T
	log *fakereplica.Log
	*raftStorage
}

func newStorageTest(t *testing.T, cacheBytes int64) *storageTest {
	log := fakereplica.NewLog()
	if err := log.Append(firstBatch); err != nil {
		t.Fatal(err)
	}
	s, err := newStorage(log, SnapshotInfo{Index: 1, Term: 1}, cacheBytes)
	if err != nil {
		t.Fatal(err)
	}
	return &storageTest{t, log, s}
}

func testEntries(term uint64, size int, indexes ...uint64) (ents []*raftpb.Entry) {
	for _, i := range indexes {
		ents = append(ents, &raftpb.Entry{Index: new(i), Term: new(term), Type: raftpb.EntryNormal.Enum(), Data: make([]byte, size)})
	}
	return ents
}

// write appends entries, and checks all entries.
func (s *storageTest) write(term uint64, size int, indexes ...uint64) {
	s.t.Helper()
	ents := testEntries(term, size, indexes...)
	b := raftlog.Batch{}
	for _, e := range ents {
		b.Entries = append(b.Entries, raftlog.Entry{Index: e.GetIndex(), Term: e.GetTerm(), Data: e.GetData()})
	}
	if err := s.log.Append(b); err != nil {
		s.t.Fatal(err)
	}
	s.append(ents)
	s.check()
}

// check reads everything that raft may read.
func (s *storageTest) check() {
	s.t.Helper()
	if last := s.log.LastIndex(); s.last != last {
		s.t.Fatalf("last index is %d, want %d", s.last, last)
	}
	for lo := s.first; lo <= s.last; lo++ {
		want, err := s.log.Term(lo)
		if err != nil {
			s.t.Fatal(err)
		}
		if got, err := s.Term(lo); err != nil || got != want {
			s.t.Fatalf("term of entry %d is %d, %v, want %d", lo, got, err, want)
		}
		for next := lo; next <= s.last; {
			ents, err := s.Entries(next, s.last+1, 150)
			if err != nil || len(ents) == 0 {
				s.t.Fatalf("read %d entries from %d: %v", len(ents), next, err)
			}
			for _, e := range ents {
				if e.GetIndex() != next {
					s.t.Fatalf("read entry %d, want %d", e.GetIndex(), next)
				}
				next++
			}
		}
	}
	if _, err := s.Entries(s.first-1, s.last+1, 1); err != raft.ErrCompacted {
		s.t.Errorf("read entries before the first: error is %v, want %v", err, raft.ErrCompacted)
	}
	if _, err := s.Term(s.last + 1); err != raft.ErrUnavailable {
		s.t.Errorf("read the term after the last entry: error is %v, want %v", err, raft.ErrUnavailable)
	}
	if _, err := s.Term(s.first - 1); err != nil {
		s.t.Errorf("read the term before the first entry: %v", err)
	}
}

func TestRaftStorage(t *testing.T) {
	t.Parallel()
	s := newStorageTest(t, 400)
	s.write(2, 50, 2, 3, 4, 5, 6, 7, 8, 9, 10)
	if s.bytes > 400 {
		t.Errorf("the cache has %d bytes, want at most 400", s.bytes)
	}
	earlier, err := s.Entries(8, 11, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	s.write(3, 10, 9, 10, 11)
	if got := earlier[1].GetTerm(); got != 2 {
		t.Errorf("an entry that was returned earlier has changed: its term is %d, want 2", got)
	}
	s.write(4, 10, 3) // replaces entries that are not in the cache
	s.write(4, 10, 4, 5, 6, 7, 8)
	if err := s.compact(5); err != nil {
		t.Fatal(err)
	}
	s.check()
	if err := s.log.TruncateBefore(5); err != nil {
		t.Fatal(err)
	}
	s.check()
	position := raftlog.Position{Index: 100, Term: 9}
	if err := s.log.Append(raftlog.Batch{Snapshot: position, Reset: true}); err != nil {
		t.Fatal(err)
	}
	s.reset(position)
	s.write(9, 10, 101, 102)

	if _, err := newStorage(s.log, SnapshotInfo{Index: 50, Term: 5}, 400); err == nil {
		t.Error("newStorage returned no error for a gap between snapshot and log")
	}
	restarted, err := newStorage(s.log, SnapshotInfo{Index: 102, Term: 9}, 400)
	if err != nil {
		t.Fatal(err)
	}
	if restarted.first != 102 || restarted.prevTerm != 9 {
		t.Errorf("after a restart, the first index is %d and the term before it %d, want 102 and 9", restarted.first, restarted.prevTerm)
	}
}

// bytesFrom is exact to 64 KiB, and includes entries that were replaced.
func TestBytesFrom(t *testing.T) {
	t.Parallel()
	const size = 32 << 10
	s := newStorageTest(t, 1<<30)
	for i := uint64(2); i < 50; i++ {
		s.append(testEntries(2, size, i))
	}
	s.append(testEntries(3, size, 40, 41))
	for _, i := range []uint64{2, 10, 39, 41} {
		least := int64(42-i) * (size + 32)
		most := least + 12*(size+32)
		if got := s.bytesFrom(i); got < least || got > most {
			t.Errorf("bytesFrom(%d) is %d, want %d to %d", i, got, least, most)
		}
	}
}

func TestInvalidConfChanges(t *testing.T) {
	t.Parallel()
	cs := &raftpb.ConfState{Voters: []uint64{1, 2, 3}}
	removeAll := &raftpb.ConfChangeV2{}
	for _, id := range cs.Voters {
		removeAll.Changes = append(removeAll.Changes, &raftpb.ConfChangeSingle{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: new(id)})
	}
	for name, cc := range map[string]*raftpb.ConfChangeV2{"leave a configuration that is not joint": {}, "remove all voters": removeAll} {
		before := proto.Clone(cs)
		if checkChange(cs, cc) == nil {
			t.Errorf("%s: checkChange returned no error", name)
		}
		if !proto.Equal(before, cs) {
			t.Errorf("%s: checkChange has changed the configuration to %v", name, cs)
		}
	}
	for _, cs := range []*raftpb.ConfState{nil, {}, {Voters: []uint64{0}}, {Voters: []uint64{1, 1}}, {Voters: []uint64{1}, Learners: []uint64{1}}} {
		if CheckConfState(cs) == nil {
			t.Errorf("checkConfState(%v) returned no error", cs)
		}
	}
}
