package backup

import (
	"fmt"
	"io"

	"go.etcd.io/raft/v3/confchange"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
)

const replayBytes = 4 << 20

// replay applies the log entries up to index last to the state machine m. Before the call, m
// contains the state of the snapshot that meta describes. It calls applied after each few entries.
func replay(m *machine.Machine, meta snapshot.Meta, log *wal.Log, last uint64, applied func()) error {
	if last > log.LastIndex() {
		return fmt.Errorf("the log ends at entry %d, but entry %d was committed", log.LastIndex(), last)
	}
	s, err := newState(m, meta)
	if err != nil {
		return err
	}
	for next := meta.Index + 1; next <= last; {
		entries, err := log.Entries(next, last+1, replayBytes)
		if err != nil {
			return err
		}
		if err := s.Apply(entries...); err != nil {
			return err
		}
		applied()
		next += uint64(len(entries))
	}
	return nil
}

// State is the state of a backup in memory, to which later log entries can be applied.
type State struct {
	// From is the metadata of the backup.
	From snapshot.Meta

	machine *machine.Machine
	applier *replica.Applier
	conf    *raftpb.ConfState
}

// Load reads a backup to its end and compares the state hash. The caller must close the result.
func Load(backup io.Reader) (*State, error) {
	m := machine.New(machine.Options{})
	meta, err := snapshot.Read(backup, m.Restore)
	if err == nil {
		err = checkStateHash(meta, m)
	}
	var s *State
	if err == nil {
		s, err = newState(m, meta)
	}
	if err != nil {
		m.Close()
	}
	return s, err
}

func newState(m *machine.Machine, meta snapshot.Meta) (*State, error) {
	conf := &raftpb.ConfState{}
	if err := proto.Unmarshal(meta.ConfState, conf); err != nil {
		return nil, fmt.Errorf("invalid Raft configuration in the snapshot: %w", err)
	}
	a := replica.NewApplier(m, 0, 0, replica.SnapshotInfo{Index: meta.Index, Term: meta.Term, ConfState: conf, Time: meta.Time})
	return &State{From: meta, machine: m, applier: a, conf: conf}, nil
}

// Apply applies the next log entries. After an error, the state must not be used for a restore.
func (s *State) Apply(entries ...wal.Entry) (err error) {
	defer func() { // the state machine panics if it cannot apply an entry
		if p := recover(); p != nil {
			err = fmt.Errorf("cannot apply the log entries after %d: %v", s.machine.Status().Applied, p)
		}
	}()
	for i := range entries {
		if s.conf, err = applyEntry(s.applier, s.conf, &entries[i]); err != nil {
			return err
		}
	}
	for s.machine.Maintain() {
	}
	return nil
}

// Hash returns the index of the last applied entry, and the state hash.
func (s *State) Hash() (index, hash uint64) { return s.machine.Hash() }

// Status returns the revision and the size of the state.
func (s *State) Status() kv.Status { return s.machine.Status() }

// View returns a view of the keys. The caller must close it before the state.
func (s *State) View() kv.StoreView { return s.machine.StoreView() }

// Close releases the memory of the state.
func (s *State) Close() { s.machine.Close() }

// applyEntry applies one log entry. conf is the Raft configuration before the entry, and the result
// is the configuration after the entry.
func applyEntry(a *replica.Applier, conf *raftpb.ConfState, e *wal.Entry) (*raftpb.ConfState, error) {
	entry := &raftpb.Entry{Index: &e.Index, Term: &e.Term, Type: raftpb.EntryType(e.Type).Enum(), Data: e.Data}
	task := replica.Task{Entries: []*raftpb.Entry{entry}}
	after := conf
	if entry.GetType() != raftpb.EntryNormal {
		cc := &raftpb.ConfChangeV2{}
		if err := proto.Unmarshal(e.Data, cc); err != nil {
			return nil, fmt.Errorf("entry %d has an invalid configuration change: %w", e.Index, err)
		}
		var err error
		after, err = applyConfChange(conf, cc)
		task.RejectChange = err != nil
	}
	done, err := a.Apply(task, func(replica.Result) {})
	if err != nil {
		return nil, err
	}
	if !done.ConfChanged {
		return conf, nil
	}
	return after, nil
}

// applyConfChange returns the Raft configuration after the change cc, or the reason why Raft
// rejects it.
func applyConfChange(conf *raftpb.ConfState, cc *raftpb.ConfChangeV2) (*raftpb.ConfState, error) {
	c := confchange.Changer{Tracker: tracker.MakeProgressTracker(1, 0), LastIndex: 1}
	var err error
	if c.Tracker.Config, c.Tracker.Progress, err = confchange.Restore(c, conf); err != nil {
		return nil, err
	}
	switch autoLeave, joint := cc.EnterJoint(); {
	case cc.LeaveJoint():
		c.Tracker.Config, c.Tracker.Progress, err = c.LeaveJoint()
	case joint:
		c.Tracker.Config, c.Tracker.Progress, err = c.EnterJoint(autoLeave, cc.GetChanges()...)
	default:
		c.Tracker.Config, c.Tracker.Progress, err = c.Simple(cc.GetChanges()...)
	}
	if err != nil {
		return nil, err
	}
	return c.Tracker.ConfState(), nil
}
