package core

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// Position identifies a log entry and says when it was proposed. It is an alias, so that the state
// machine can use the same type without importing this package.
type Position = struct {
	Index, Term uint64
	// Both timestamps are in milliseconds:
	//   - Now is from the cluster's monotonic clock.
	//   - Wall is the leader's Unix time, or 0 if unknown.
	Now, Wall int64
}

// Machine is the part of the replicated state machine that an [Applier] calls.
type Machine interface {
	// Apply executes the commands of one entry in order, and sets results[i] to the
	// result of commands[i]. A result may be an error. All members must compute the
	// same results. results is nil if no caller on this member waits for them. Apply is
	// also called for entries without commands. Apply must not retain the commands.
	Apply(at Position, commands [][]byte, results []any)
	// ApplyMembers applies a membership change. Its bytes come from the field Context of a
	// [ConfChange]. If the result is an error, all members reject that ConfChange.
	ApplyMembers(at Position, change []byte) any
}

// Applier executes committed log entries on the state machine. It returns results only for the
// commands and configuration changes that this process has proposed. An Applier is deterministic.
type Applier struct {
	machine             Machine
	origin, incarnation uint64 // of this process

	index, term uint64 // of the last applied entry
	time        int64  // greatest cluster time in the applied entries

	// Buffers that are reused for each entry.
	commands [][]byte
	results  []any
	groups   []encodedGroup
}

// Result contains the results of a [Group] of commands, or the result of a configuration change.
type Result struct {
	// Seq identifies the proposal that has this result. It is the sequence number of a [Group] of
	// commands, or the ID of a configuration change.
	Seq uint64
	// Index is the index of the log entry.
	Index uint64
	// Change is true if this is the result of a Raft configuration change, and false if it is the
	// result of a [Group] of commands.
	Change bool
	// Values contains the results of the commands in order, or the single result of a
	// configuration change. The slice is reused for the next Result.
	Values []any
}

// NewApplier returns the Applier of member id. The state machine m must have been
// restored from snapshot s, or be empty if s is the zero value.
func NewApplier(m Machine, id, incarnation uint64, s SnapshotInfo) *Applier {
	a := &Applier{machine: m, origin: id, incarnation: incarnation}
	a.Reset(s)
	return a
}

// Reset must be called after the state machine was restored from snapshot s.
func (a *Applier) Reset(s SnapshotInfo) {
	a.index = s.Index
	a.term = s.Term
	a.time = s.Time
}

// Snapshot returns the index, term and log timestamp of the current state. The other fields are not
// set.
func (a *Applier) Snapshot() SnapshotInfo {
	return SnapshotInfo{Index: a.index, Term: a.term, Time: a.time}
}

// Apply executes the log entries of t. The callback receives the results of this process's own
// proposals: groups and configuration changes. After an error, the member must stop, because it
// cannot execute a committed entry.
func (a *Applier) Apply(t Task, resolve func(Result)) (Applied, error) {
	done := Applied{Index: a.index}
	for i, e := range t.Entries {
		if e.GetIndex() != a.index+1 || e.GetTerm() < a.term {
			return done, fmt.Errorf("replica: entry %d of term %d cannot follow entry %d of term %d", e.GetIndex(), e.GetTerm(), a.index, a.term)
		}
		var err error
		switch e.GetType() {
		case raftpb.EntryNormal:
			err = a.applyNormal(e, &done, resolve)
		case raftpb.EntryConfChangeV2:
			reject := t.RejectChange && i == len(t.Entries)-1
			err = a.applyChange(e, reject, &done, resolve)
		default:
			err = fmt.Errorf("%w: type %v", errInvalidEntry, e.GetType())
		}
		if err != nil {
			return done, fmt.Errorf("apply entry %d: %w", e.GetIndex(), err)
		}
		a.index = e.GetIndex()
		a.term = e.GetTerm()
	}
	done.Index = a.index
	return done, nil
}

func (a *Applier) position(e *raftpb.Entry, wall int64) Position {
	return Position{Index: e.GetIndex(), Term: e.GetTerm(), Now: a.time, Wall: wall}
}

func (a *Applier) applyNormal(e *raftpb.Entry, done *Applied, resolve func(Result)) error {
	if len(e.GetData()) == 0 {
		a.machine.Apply(a.position(e, 0), nil, nil)
		return nil
	}
	time, wall, rest, err := payloadTime(e.GetData())
	if err != nil {
		return err
	}
	a.time = max(a.time, time)
	a.commands = a.commands[:0]
	a.groups = a.groups[:0]
	for len(rest) > 0 {
		var g encodedGroup
		if g, rest, err = parseGroup(rest); err != nil {
			return err
		}
		if a.commands, err = appendCommands(a.commands, g); err != nil {
			return err
		}
		a.groups = append(a.groups, g)
	}
	var results []any
	if slices.ContainsFunc(a.groups, a.isLocal) {
		n := len(a.commands)
		if cap(a.results) < n {
			a.results = make([]any, n)
		}
		results = a.results[:n]
	}
	a.machine.Apply(a.position(e, wall), a.commands, results)
	start := 0
	for _, g := range a.groups {
		end := start + g.count
		if a.isLocal(g) {
			done.Groups = append(done.Groups, g.seq)
			resolve(Result{Seq: g.seq, Index: e.GetIndex(), Values: results[start:end]})
		}
		start = end
	}
	clear(results)
	clear(a.commands)
	clear(a.groups)
	return nil
}

func (a *Applier) isLocal(g encodedGroup) bool {
	return g.origin == a.origin && g.incarnation == a.incarnation
}

func (a *Applier) applyChange(e *raftpb.Entry, reject bool, done *Applied, resolve func(Result)) error {
	var cc raftpb.ConfChangeV2
	if err := proto.Unmarshal(e.GetData(), &cc); err != nil {
		return fmt.Errorf("%w: %w", errInvalidEntry, err)
	}
	if len(cc.GetContext()) == 0 { // proposed by raft, to leave a joint configuration
		a.machine.Apply(a.position(e, 0), nil, nil)
		done.ConfChanged = !reject
		return nil
	}
	c, err := parseChange(cc.GetContext())
	if err != nil {
		return err
	}
	a.time = max(a.time, c.time)
	var result any = ErrInvalidChange
	if reject {
		a.machine.Apply(a.position(e, 0), nil, nil)
	} else {
		result = a.machine.ApplyMembers(a.position(e, c.wall), c.context)
		_, failed := result.(error)
		done.ConfChanged = !failed
	}
	if c.origin == a.origin && c.incarnation == a.incarnation {
		done.Changes = append(done.Changes, c.id)
		resolve(Result{Seq: c.id, Index: e.GetIndex(), Change: true, Values: []any{result}})
	}
	return nil
}
