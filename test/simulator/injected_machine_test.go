package simulator

import (
	"bufio"
	"bytes"
	"io"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/state/lease"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// buggyMachine is a state machine with an injected bug.
type buggyMachine struct {
	replica.Machine
	member           *member
	applyTwice       bool
	extraRevision    bool
	shuffle          bool
	clockOffset      int64
	skipLast         bool
	dropLeases       bool
	previousSnapshot bool
	previous         func(io.Writer) error
}

func wrapMachine(fault func(*buggyMachine)) func(*member, replica.Machine) replica.Machine {
	return func(m *member, real replica.Machine) replica.Machine {
		b := &buggyMachine{Machine: real, member: m}
		fault(b)
		return b
	}
}

func (b *buggyMachine) Apply(at core.Position, commands [][]byte, results []any) {
	list := append([][]byte(nil), commands...)
	out := make([]any, len(list), len(list)+1)
	if b.applyTwice && len(list) > 0 {
		b.applyTwice = false
		list, out = append(list, list...), append(out, out...)
	}
	if b.shuffle && len(list) > 1 {
		i := b.member.sim.latencyRand.IntN(len(list))
		list[0], list[i] = list[i], list[0]
	}
	if b.skipLast && len(list) > 1 {
		list, out = list[:len(list)-1], out[:len(out)-1]
	}
	if b.extraRevision && b.hasMissingLease(list) {
		extra := kv.Op{Kind: kv.OpPut, Key: []byte("zz")}
		list, out = append(list, machine.EncodeTxn(nil, &kv.Txn{Success: []kv.Op{extra}})), append(out, nil)
	}
	at.Now += b.clockOffset
	b.Machine.Apply(at, list, out)
	copy(results, out)
}

// hasMissingLease reports whether a command puts a key with a lease that does not exist.
func (b *buggyMachine) hasMissingLease(commands [][]byte) bool {
	for _, cmd := range commands {
		if t := b.member.sim.workload.commands[string(cmd)].txn; t != nil && t.Success[0].Lease == missingLease {
			return true
		}
	}
	return false
}

// Snapshot returns a snapshot without leases, or the previous snapshot, if the bug is enabled.
func (b *buggyMachine) Snapshot() (func(io.Writer) error, func()) {
	write, release := b.Machine.Snapshot()
	switch {
	case b.dropLeases:
		return func(w io.Writer) error {
			var buf bytes.Buffer
			if err := write(&buf); err != nil {
				return err
			}
			_, err := w.Write(withoutLeases(buf.Bytes()))
			return err
		}, release
	case b.previousSnapshot:
		var buf bytes.Buffer
		if err := write(&buf); err != nil {
			panic(err)
		}
		old := b.previous
		b.previous = func(w io.Writer) error { _, err := w.Write(buf.Bytes()); return err }
		if old != nil {
			return old, release
		}
	}
	return write, release
}

// withoutLeases deletes all leases from a snapshot. It finds their section by the tags before and
// after it.
func withoutLeases(state []byte) []byte {
	const tagLeases, tagRequests = 4, 5
	for i, tag := range state {
		if tag != tagLeases {
			continue
		}
		rest := bytes.NewReader(state[i+1:])
		r := bufio.NewReaderSize(rest, 16)
		table, err := lease.Read(r)
		end := len(state) - rest.Len() - r.Buffered()
		if err != nil || table.Len() == 0 || end >= len(state) || state[end] != tagRequests {
			continue
		}
		var empty bytes.Buffer
		w := bufio.NewWriter(&empty)
		if err := lease.New().Write(w); err != nil {
			panic(err)
		}
		w.Flush()
		return append(append(append([]byte(nil), state[:i+1]...), empty.Bytes()...), state[end:]...)
	}
	return state
}
