package backup

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"

	"go.etcd.io/raft/v3/confchange"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/journal"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
)

// replayBytes limits the total size of the log entries that replay reads in one batch.
const replayBytes = 4 << 20

// stored is the open data of a stopped member.
type stored struct {
	fs        vfs.FS
	dir       string
	member    memberfile.File
	snapshots *snapshot.Store
	log       *wal.Log
}

// choose loads the snapshot that the member would use at startup, and fails if the member could not
// start. The State is nil if no snapshot was loaded.
func (s stored) choose(m *machine.Machine, failed func(error)) (*State, replica.Choice, error) {
	var state *State
	data := replica.Stored{ID: s.member.ID, Cluster: s.member.ClusterID, Log: s.log, Snapshots: s.snapshots.List()}
	choice, err := replica.ChooseSnapshot(data, func(meta snapshot.Meta) (err error) {
		state, err = loadFrom(s.snapshots, meta, m)
		if err != nil {
			failed(fmt.Errorf("snapshot %d: %w", meta.Index, err))
		}
		return err
	})
	if err != nil || state == nil {
		return state, choice, err
	}
	end, err := replica.LastTime(s.log, choice.Snapshot, choice.Last)
	if err != nil {
		return state, choice, err
	}
	return state, choice, journal.CheckFit(s.fs, filepath.Join(s.dir, journal.DirName), m.History().ID, kv.Time(end))
}

func loadFrom(snaps *snapshot.Store, meta snapshot.Meta, m *machine.Machine) (*State, error) {
	r, err := snaps.Open(meta.Index)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(m.Restore(r), r.Close()); err != nil {
		return nil, err
	}
	if err := checkStateHash(meta, m); err != nil {
		return nil, err
	}
	return newState(m, meta)
}

// replay applies the log entries up to the given index. It runs the callback after each batch.
func (s *State) replay(log *wal.Log, last uint64, applied func()) error {
	for index, _ := s.Hash(); index < last; {
		entries, err := log.Entries(index+1, last+1, replayBytes)
		if err == nil {
			err = s.Apply(entries...)
		}
		if err != nil {
			return fmt.Errorf("cannot apply the log entries after snapshot %d: %w", s.From.Index, err)
		}
		applied()
		index += uint64(len(entries))
	}
	return nil
}

// State is a state machine that was loaded from a backup into memory. Later log entries can be
// applied to it.
type State struct {
	// From is the metadata of the backup.
	From snapshot.Meta

	machine *machine.Machine
	applier *core.Applier
	conf    *raftpb.ConfState
}

// Load reads a whole backup into memory, and verifies the state against the hash stored in the
// backup. The caller must close the result.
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
	a := core.NewApplier(m, 0, 0, core.SnapshotInfo{Index: meta.Index, Term: meta.Term, ConfState: conf, Time: meta.Time})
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
		s.conf, err = applyEntry(s.applier, s.conf, &entries[i])
		if err != nil {
			return err
		}
	}
	for s.machine.Maintain() {
	}
	return nil
}

// Hash returns the index of the last applied entry, and the state hash.
func (s *State) Hash() (index, hash uint64) { return s.machine.Hash() }

// Term returns the term of the last applied entry.
func (s *State) Term() uint64 { return s.applier.Snapshot().Term }

// Status returns the revision and the size of the state.
func (s *State) Status() kv.Status { return s.machine.Status() }

// MemberNames returns the sorted names of the members.
func (s *State) MemberNames() (names []string) {
	for _, m := range s.machine.Members() {
		if m.Name != "" {
			names = append(names, m.Name)
		}
	}
	slices.Sort(names)
	return names
}

// View returns a view of the keys. The caller must close the view before closing s.
func (s *State) View() kv.StoreView { return s.machine.StoreView() }

// Close releases the memory of the state.
func (s *State) Close() { s.machine.Close() }

// applyEntry applies one log entry. conf is the Raft configuration before the entry, and the result
// is the configuration after the entry.
func applyEntry(a *core.Applier, conf *raftpb.ConfState, e *wal.Entry) (*raftpb.ConfState, error) {
	entry := &raftpb.Entry{Index: &e.Index, Term: &e.Term, Type: raftpb.EntryType(e.Type).Enum(), Data: e.Data}
	task := core.Task{Entries: []*raftpb.Entry{entry}}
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
	done, err := a.Apply(task, func(core.Result) {})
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
	c.Tracker.Config, c.Tracker.Progress, err = confchange.Restore(c, conf)
	if err != nil {
		return nil, err
	}
	autoLeave, joint := cc.EnterJoint()
	switch {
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
