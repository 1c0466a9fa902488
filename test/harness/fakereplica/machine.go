package fakereplica

import (
	"bytes"
	"encoding/gob"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"sync"
)

// Position is the same type as core.Position.
type Position = struct {
	Index, Term uint64
	Now, Wall   int64
}

// Machine is a replica.Machine that counts the executions of each command. The result of a
// command is the command itself.
type Machine struct {
	Mu      sync.Mutex
	State   State
	panicAt string // panic at this command, if not empty
}

// State is the content of a [Machine] and of its snapshots.
type State struct {
	Index, Term, Hash uint64
	Now               int64
	Executions        map[string]int
	Members           []string // contexts of the membership changes
}

func NewMachine() *Machine {
	return &Machine{State: State{Executions: map[string]int{}}}
}

// advance checks that the position follows the last one.
func (m *Machine) advance(at Position) {
	if at.Index != m.State.Index+1 || at.Now < m.State.Now || at.Term < m.State.Term {
		panic(fmt.Sprintf("apply an entry at %+v after index %d, term %d, time %d", at, m.State.Index, m.State.Term, m.State.Now))
	}
	m.State.Index, m.State.Term, m.State.Now = at.Index, at.Term, at.Now
}

func (m *Machine) Apply(at Position, commands [][]byte, results []any) {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	m.advance(at)
	for i, cmd := range commands {
		if m.panicAt != "" && string(cmd) == m.panicAt {
			panic("unknown command")
		}
		h := fnv.New64a()
		fmt.Fprint(h, m.State.Hash, string(cmd))
		m.State.Hash = h.Sum64()
		m.State.Executions[string(cmd)]++
		if results != nil {
			results[i] = string(cmd)
		}
	}
}

// ApplyMembers returns an error for the context "reject".
func (m *Machine) ApplyMembers(at Position, change []byte) any {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	m.advance(at)
	if string(change) == "reject" {
		return errors.New("rejected by the machine")
	}
	m.State.Members = append(m.State.Members, string(change))
	return string(change)
}

func (m *Machine) Snapshot() (func(io.Writer) error, func()) {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	var b bytes.Buffer
	if err := gob.NewEncoder(&b).Encode(m.State); err != nil {
		panic(err)
	}
	return func(w io.Writer) error { _, err := w.Write(b.Bytes()); return err }, func() {}
}

func (m *Machine) Restore(r io.Reader) error {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	m.State = State{}
	if err := gob.NewDecoder(r).Decode(&m.State); err != nil {
		return err
	}
	if m.State.Executions == nil {
		m.State.Executions = map[string]int{}
	}
	return nil
}

func (m *Machine) Maintain() bool { return false }

func (m *Machine) Hash() (uint64, uint64) {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	return m.State.Index, m.State.Hash
}

// PanicOn makes the machine panic when it executes cmd.
func (m *Machine) PanicOn(cmd string) {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	m.panicAt = cmd
}

// Executions returns how often cmd was executed.
func (m *Machine) Executions(cmd string) int {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	return m.State.Executions[cmd]
}

// WriteInitialState writes the content of the first snapshot of a cluster.
func WriteInitialState(w io.Writer) error { return gob.NewEncoder(w).Encode(State{Index: 1, Term: 1}) }
