package replica

import (
	"bytes"
	"encoding/gob"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// memLog is a Log in memory. It checks the order of entries, terms and votes.
type memLog struct {
	mu           sync.Mutex
	beforeAppend func() error // may be nil
	first        uint64
	baseTerm     uint64 // of the entry before first
	entries      []Entry
	state        HardState
}

func newMemLog() *memLog { return &memLog{first: 1} }

func (l *memLog) setBeforeAppend(f func() error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.beforeAppend = f
}

func (l *memLog) State() HardState   { l.mu.Lock(); defer l.mu.Unlock(); return l.state }
func (l *memLog) FirstIndex() uint64 { l.mu.Lock(); defer l.mu.Unlock(); return l.first }
func (l *memLog) LastIndex() uint64  { l.mu.Lock(); defer l.mu.Unlock(); return l.last() }
func (l *memLog) last() uint64       { return l.first + uint64(len(l.entries)) - 1 }

func (l *memLog) Term(i uint64) (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i+1 == l.first {
		return l.baseTerm, nil
	}
	if i < l.first || i > l.last() {
		return 0, fmt.Errorf("read term of entry %d: the log has entries %d to %d", i, l.first, l.last())
	}
	return l.entries[i-l.first].Term, nil
}

func (l *memLog) Entries(lo, hi uint64, maxBytes int64) (out []Entry, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if lo < l.first || hi > l.last()+1 || lo >= hi {
		return nil, fmt.Errorf("read entries %d to %d: the log has entries %d to %d", lo, hi-1, l.first, l.last())
	}
	for _, e := range l.entries[lo-l.first : hi-l.first] {
		maxBytes -= int64(len(e.Data))
		if maxBytes < 0 && len(out) > 0 {
			break
		}
		out = append(out, e)
	}
	return out, nil
}

func (l *memLog) Append(batches ...Batch) error {
	l.mu.Lock()
	beforeAppend := l.beforeAppend
	l.mu.Unlock()
	if beforeAppend != nil {
		if err := beforeAppend(); err != nil {
			return err
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, b := range batches {
		if b.Reset {
			l.entries, l.first, l.baseTerm = nil, b.Snapshot.Index+1, b.Snapshot.Term
		}
		if len(b.Entries) > 0 {
			from := b.Entries[0].Index
			if from < l.first || from > l.last()+1 {
				return fmt.Errorf("append entry %d: the log has entries %d to %d", from, l.first, l.last())
			}
			if from <= l.last() {
				l.entries = slices.Clone(l.entries[:from-l.first])
			}
			l.entries = append(l.entries, b.Entries...)
		}
		if b.State != (HardState{}) {
			if b.State.Term < l.state.Term || b.State.Term == l.state.Term && l.state.Vote != 0 && b.State.Vote != l.state.Vote {
				return fmt.Errorf("invalid change of the hard state from %+v to %+v", l.state, b.State)
			}
			l.state = b.State
		}
	}
	return nil
}

func (l *memLog) TruncateBefore(i uint64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i > l.first {
		l.baseTerm = l.entries[i-l.first-1].Term
		l.entries = slices.Clone(l.entries[i-l.first:])
		l.first = i
	}
	return nil
}

// memSnapshots is a SnapshotStore in memory.
type memSnapshots struct {
	mu    sync.Mutex
	metas []SnapshotMeta // newest first
	data  map[uint64][]byte
	full  atomic.Bool // Create fails
}

func newMemSnapshots() *memSnapshots { return &memSnapshots{data: map[uint64][]byte{}} }

func (s *memSnapshots) List() []SnapshotMeta {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.metas)
}

func (s *memSnapshots) Create(m SnapshotMeta, write func(io.Writer) error) (SnapshotMeta, error) {
	if s.full.Load() {
		return m, syscall.ENOSPC
	}
	var b bytes.Buffer
	if err := write(&b); err != nil {
		return m, err
	}
	m.Size = int64(b.Len())
	s.mu.Lock()
	defer s.mu.Unlock()
	s.metas = append(s.metas, m)
	slices.SortFunc(s.metas, func(a, b SnapshotMeta) int { return int(b.Index) - int(a.Index) })
	s.data[m.Index] = b.Bytes()
	return m, nil
}

func (s *memSnapshots) Open(index uint64) (io.ReadCloser, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	data, ok := s.data[index]
	if !ok {
		return nil, fmt.Errorf("no snapshot at index %d", index)
	}
	return io.NopCloser(bytes.NewReader(data)), nil
}

// sentSnapshot is the format of SendTo.
type sentSnapshot struct {
	Meta SnapshotMeta
	Data []byte
}

func (s *memSnapshots) SendTo(index uint64, w io.Writer) error {
	s.mu.Lock()
	i := slices.IndexFunc(s.metas, func(m SnapshotMeta) bool { return m.Index == index })
	if i < 0 {
		s.mu.Unlock()
		return fmt.Errorf("no snapshot at index %d", index)
	}
	sent := sentSnapshot{s.metas[i], s.data[index]}
	s.mu.Unlock()
	return gob.NewEncoder(w).Encode(sent)
}

func (s *memSnapshots) Receive(r io.Reader) (SnapshotMeta, error) {
	var sent sentSnapshot
	if err := gob.NewDecoder(r).Decode(&sent); err != nil {
		return sent.Meta, err
	}
	return s.Create(sent.Meta, func(w io.Writer) error { _, err := w.Write(sent.Data); return err })
}

func (s *memSnapshots) Retain(n int) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.metas) > n {
		last := s.metas[len(s.metas)-1]
		delete(s.data, last.Index)
		s.metas = s.metas[:len(s.metas)-1]
	}
	return nil
}

func (s *memSnapshots) Remove(index uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.data, index)
	s.metas = slices.DeleteFunc(s.metas, func(m SnapshotMeta) bool { return m.Index == index })
	return nil
}

// testMachine is a Machine that counts the executions of each command. The result of a
// command is the command itself.
type testMachine struct {
	mu      sync.Mutex
	state   testState
	panicAt string // panic at this command, if not empty
}

// testState is exported to gob.
type testState struct {
	Index, Term, Hash uint64
	Now               int64
	Executions        map[string]int
	Members           []string // contexts of the membership changes
}

func newTestMachine() *testMachine {
	return &testMachine{state: testState{Executions: map[string]int{}}}
}

// advance checks that the position follows the last one.
func (m *testMachine) advance(at Position) {
	if at.Index != m.state.Index+1 || at.Now < m.state.Now || at.Term < m.state.Term {
		panic(fmt.Sprintf("apply an entry at %+v after index %d, term %d, time %d", at, m.state.Index, m.state.Term, m.state.Now))
	}
	m.state.Index, m.state.Term, m.state.Now = at.Index, at.Term, at.Now
}

func (m *testMachine) Apply(at Position, commands [][]byte, results []any) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advance(at)
	for i, cmd := range commands {
		if m.panicAt != "" && string(cmd) == m.panicAt {
			panic("unknown command")
		}
		h := fnv.New64a()
		fmt.Fprint(h, m.state.Hash, string(cmd))
		m.state.Hash = h.Sum64()
		m.state.Executions[string(cmd)]++
		if results != nil {
			results[i] = string(cmd)
		}
	}
}

// ApplyMembers returns an error for the context "reject".
func (m *testMachine) ApplyMembers(at Position, change []byte) any {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advance(at)
	if string(change) == "reject" {
		return errors.New("rejected by the machine")
	}
	m.state.Members = append(m.state.Members, string(change))
	return string(change)
}

func (m *testMachine) Snapshot() (func(io.Writer) error, func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var b bytes.Buffer
	if err := gob.NewEncoder(&b).Encode(m.state); err != nil {
		panic(err)
	}
	return func(w io.Writer) error { _, err := w.Write(b.Bytes()); return err }, func() {}
}

func (m *testMachine) Restore(r io.Reader) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.state = testState{}
	if err := gob.NewDecoder(r).Decode(&m.state); err != nil {
		return err
	}
	if m.state.Executions == nil {
		m.state.Executions = map[string]int{}
	}
	return nil
}

func (m *testMachine) Maintain() bool { return false }

func (m *testMachine) Hash() (uint64, uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.Index, m.state.Hash
}

// panicOn makes the machine panic when it executes cmd.
func (m *testMachine) panicOn(cmd string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.panicAt = cmd
}

// executions returns how often cmd was executed.
func (m *testMachine) executions(cmd string) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.Executions[cmd]
}

// writeBootstrapState writes the state of an initial member.
func writeBootstrapState(t testing.TB, log Log, snaps SnapshotStore, voters []uint64) {
	t.Helper()
	meta, err := BootstrapSnapshot(7, voters)
	if err != nil {
		t.Fatal(err)
	}
	state := testState{Index: 1, Term: 1}
	if _, err := snaps.Create(meta, func(w io.Writer) error { return gob.NewEncoder(w).Encode(state) }); err != nil {
		t.Fatal(err)
	}
	if err := log.Append(BootstrapBatch()); err != nil {
		t.Fatal(err)
	}
}
